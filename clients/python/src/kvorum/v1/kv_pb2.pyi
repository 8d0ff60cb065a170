from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Consistency(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSISTENCY_UNSPECIFIED: _ClassVar[Consistency]
    CONSISTENCY_ONE: _ClassVar[Consistency]
    CONSISTENCY_QUORUM: _ClassVar[Consistency]
    CONSISTENCY_ALL: _ClassVar[Consistency]
    CONSISTENCY_LEASE: _ClassVar[Consistency]
    CONSISTENCY_SAFE: _ClassVar[Consistency]
    CONSISTENCY_FOLLOWER: _ClassVar[Consistency]
    CONSISTENCY_STALE: _ClassVar[Consistency]
    CONSISTENCY_LOCAL_ONE: _ClassVar[Consistency]
    CONSISTENCY_LOCAL_QUORUM: _ClassVar[Consistency]
CONSISTENCY_UNSPECIFIED: Consistency
CONSISTENCY_ONE: Consistency
CONSISTENCY_QUORUM: Consistency
CONSISTENCY_ALL: Consistency
CONSISTENCY_LEASE: Consistency
CONSISTENCY_SAFE: Consistency
CONSISTENCY_FOLLOWER: Consistency
CONSISTENCY_STALE: Consistency
CONSISTENCY_LOCAL_ONE: Consistency
CONSISTENCY_LOCAL_QUORUM: Consistency

class GetRequest(_message.Message):
    __slots__ = ("keyspace", "key", "consistency", "min_version", "header_only", "timeout_ms", "max_stale_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    MIN_VERSION_FIELD_NUMBER: _ClassVar[int]
    HEADER_ONLY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_STALE_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    consistency: Consistency
    min_version: str
    header_only: bool
    timeout_ms: int
    max_stale_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., min_version: _Optional[str] = ..., header_only: bool = ..., timeout_ms: _Optional[int] = ..., max_stale_ms: _Optional[int] = ...) -> None: ...

class GetResponse(_message.Message):
    __slots__ = ("found", "value", "version", "expires_at_ms", "value_length", "tag", "type")
    FOUND_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VALUE_LENGTH_FIELD_NUMBER: _ClassVar[int]
    TAG_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    found: bool
    value: bytes
    version: str
    expires_at_ms: int
    value_length: int
    tag: int
    type: str
    def __init__(self, found: bool = ..., value: _Optional[bytes] = ..., version: _Optional[str] = ..., expires_at_ms: _Optional[int] = ..., value_length: _Optional[int] = ..., tag: _Optional[int] = ..., type: _Optional[str] = ...) -> None: ...

class PutRequest(_message.Message):
    __slots__ = ("keyspace", "key", "value", "consistency", "timeout_ms", "ttl_ms", "expires_at_ms", "tag")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TAG_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    value: bytes
    consistency: Consistency
    timeout_ms: int
    ttl_ms: int
    expires_at_ms: int
    tag: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., timeout_ms: _Optional[int] = ..., ttl_ms: _Optional[int] = ..., expires_at_ms: _Optional[int] = ..., tag: _Optional[int] = ...) -> None: ...

class PutResponse(_message.Message):
    __slots__ = ("version", "acked", "was_live")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    WAS_LIVE_FIELD_NUMBER: _ClassVar[int]
    version: str
    acked: int
    was_live: bool
    def __init__(self, version: _Optional[str] = ..., acked: _Optional[int] = ..., was_live: bool = ...) -> None: ...

class DeleteRequest(_message.Message):
    __slots__ = ("keyspace", "key", "consistency", "timeout_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    consistency: Consistency
    timeout_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class DeleteResponse(_message.Message):
    __slots__ = ("version", "acked", "was_live")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    WAS_LIVE_FIELD_NUMBER: _ClassVar[int]
    version: str
    acked: int
    was_live: bool
    def __init__(self, version: _Optional[str] = ..., acked: _Optional[int] = ..., was_live: bool = ...) -> None: ...

class BatchRequest(_message.Message):
    __slots__ = ("operations",)
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    def __init__(self, operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("get", "put", "delete", "increment", "expire")
    GET_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_FIELD_NUMBER: _ClassVar[int]
    get: GetRequest
    put: PutRequest
    delete: DeleteRequest
    increment: IncrementRequest
    expire: ExpireRequest
    def __init__(self, get: _Optional[_Union[GetRequest, _Mapping]] = ..., put: _Optional[_Union[PutRequest, _Mapping]] = ..., delete: _Optional[_Union[DeleteRequest, _Mapping]] = ..., increment: _Optional[_Union[IncrementRequest, _Mapping]] = ..., expire: _Optional[_Union[ExpireRequest, _Mapping]] = ...) -> None: ...

class IncrementRequest(_message.Message):
    __slots__ = ("key", "by")
    KEY_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    by: int
    def __init__(self, key: _Optional[bytes] = ..., by: _Optional[int] = ...) -> None: ...

class IncrementResponse(_message.Message):
    __slots__ = ("value", "version", "acked")
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    value: int
    version: str
    acked: int
    def __init__(self, value: _Optional[int] = ..., version: _Optional[str] = ..., acked: _Optional[int] = ...) -> None: ...

class ExpireRequest(_message.Message):
    __slots__ = ("key", "ttl_ms", "expires_at_ms")
    KEY_FIELD_NUMBER: _ClassVar[int]
    TTL_MS_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    ttl_ms: int
    expires_at_ms: int
    def __init__(self, key: _Optional[bytes] = ..., ttl_ms: _Optional[int] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class ExpireResponse(_message.Message):
    __slots__ = ("found", "version", "acked")
    FOUND_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    found: bool
    version: str
    acked: int
    def __init__(self, found: bool = ..., version: _Optional[str] = ..., acked: _Optional[int] = ...) -> None: ...

class BatchResponse(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[OperationResult]
    def __init__(self, results: _Optional[_Iterable[_Union[OperationResult, _Mapping]]] = ...) -> None: ...

class OperationResult(_message.Message):
    __slots__ = ("get", "put", "delete", "failure", "increment", "expire")
    GET_FIELD_NUMBER: _ClassVar[int]
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    INCREMENT_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_FIELD_NUMBER: _ClassVar[int]
    get: GetResponse
    put: PutResponse
    delete: DeleteResponse
    failure: Failure
    increment: IncrementResponse
    expire: ExpireResponse
    def __init__(self, get: _Optional[_Union[GetResponse, _Mapping]] = ..., put: _Optional[_Union[PutResponse, _Mapping]] = ..., delete: _Optional[_Union[DeleteResponse, _Mapping]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., increment: _Optional[_Union[IncrementResponse, _Mapping]] = ..., expire: _Optional[_Union[ExpireResponse, _Mapping]] = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("code", "executed", "message")
    CODE_FIELD_NUMBER: _ClassVar[int]
    EXECUTED_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    code: str
    executed: str
    message: str
    def __init__(self, code: _Optional[str] = ..., executed: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class ScanRequest(_message.Message):
    __slots__ = ("keyspace", "prefix", "cursor", "limit", "header_only", "consistency", "timeout_ms", "max_stale_ms")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    HEADER_ONLY_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_STALE_MS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    prefix: bytes
    cursor: str
    limit: int
    header_only: bool
    consistency: Consistency
    timeout_ms: int
    max_stale_ms: int
    def __init__(self, keyspace: _Optional[str] = ..., prefix: _Optional[bytes] = ..., cursor: _Optional[str] = ..., limit: _Optional[int] = ..., header_only: bool = ..., consistency: _Optional[_Union[Consistency, str]] = ..., timeout_ms: _Optional[int] = ..., max_stale_ms: _Optional[int] = ...) -> None: ...

class ScanResponse(_message.Message):
    __slots__ = ("items", "cursor")
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[Item]
    cursor: str
    def __init__(self, items: _Optional[_Iterable[_Union[Item, _Mapping]]] = ..., cursor: _Optional[str] = ...) -> None: ...

class Item(_message.Message):
    __slots__ = ("key", "value", "version", "expires_at_ms", "value_length", "tag", "type")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    VALUE_LENGTH_FIELD_NUMBER: _ClassVar[int]
    TAG_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    version: str
    expires_at_ms: int
    value_length: int
    tag: int
    type: str
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., version: _Optional[str] = ..., expires_at_ms: _Optional[int] = ..., value_length: _Optional[int] = ..., tag: _Optional[int] = ..., type: _Optional[str] = ...) -> None: ...

class TxnRequest(_message.Message):
    __slots__ = ("keyspace", "compares", "success", "failure", "timeout_ms", "atomic")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    COMPARES_FIELD_NUMBER: _ClassVar[int]
    SUCCESS_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    ATOMIC_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    compares: _containers.RepeatedCompositeFieldContainer[Compare]
    success: _containers.RepeatedCompositeFieldContainer[Operation]
    failure: _containers.RepeatedCompositeFieldContainer[Operation]
    timeout_ms: int
    atomic: bool
    def __init__(self, keyspace: _Optional[str] = ..., compares: _Optional[_Iterable[_Union[Compare, _Mapping]]] = ..., success: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., failure: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., timeout_ms: _Optional[int] = ..., atomic: bool = ...) -> None: ...

class Compare(_message.Message):
    __slots__ = ("key", "version", "value", "exists")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    EXISTS_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    version: str
    value: bytes
    exists: bool
    def __init__(self, key: _Optional[bytes] = ..., version: _Optional[str] = ..., value: _Optional[bytes] = ..., exists: bool = ...) -> None: ...

class TxnResponse(_message.Message):
    __slots__ = ("succeeded", "results")
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    succeeded: bool
    results: _containers.RepeatedCompositeFieldContainer[OperationResult]
    def __init__(self, succeeded: bool = ..., results: _Optional[_Iterable[_Union[OperationResult, _Mapping]]] = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("keyspace", "prefix", "after_version", "key", "cursor", "initial_state", "header_only")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    AFTER_VERSION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    INITIAL_STATE_FIELD_NUMBER: _ClassVar[int]
    HEADER_ONLY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    prefix: bytes
    after_version: str
    key: bytes
    cursor: str
    initial_state: bool
    header_only: bool
    def __init__(self, keyspace: _Optional[str] = ..., prefix: _Optional[bytes] = ..., after_version: _Optional[str] = ..., key: _Optional[bytes] = ..., cursor: _Optional[str] = ..., initial_state: bool = ..., header_only: bool = ...) -> None: ...

class WatchResponse(_message.Message):
    __slots__ = ("events", "cursor")
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    CURSOR_FIELD_NUMBER: _ClassVar[int]
    events: _containers.RepeatedCompositeFieldContainer[Event]
    cursor: str
    def __init__(self, events: _Optional[_Iterable[_Union[Event, _Mapping]]] = ..., cursor: _Optional[str] = ...) -> None: ...

class Event(_message.Message):
    __slots__ = ("key", "value", "version", "kind", "type", "expires_at_ms", "tag", "first_slot", "last_slot")
    class Kind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        KIND_UNSPECIFIED: _ClassVar[Event.Kind]
        KIND_PUT: _ClassVar[Event.Kind]
        KIND_DELETE: _ClassVar[Event.Kind]
        KIND_EXPIRE: _ClassVar[Event.Kind]
        KIND_FLUSH: _ClassVar[Event.Kind]
    KIND_UNSPECIFIED: Event.Kind
    KIND_PUT: Event.Kind
    KIND_DELETE: Event.Kind
    KIND_EXPIRE: Event.Kind
    KIND_FLUSH: Event.Kind
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    TAG_FIELD_NUMBER: _ClassVar[int]
    FIRST_SLOT_FIELD_NUMBER: _ClassVar[int]
    LAST_SLOT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    version: str
    kind: Event.Kind
    type: str
    expires_at_ms: int
    tag: int
    first_slot: int
    last_slot: int
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ..., version: _Optional[str] = ..., kind: _Optional[_Union[Event.Kind, str]] = ..., type: _Optional[str] = ..., expires_at_ms: _Optional[int] = ..., tag: _Optional[int] = ..., first_slot: _Optional[int] = ..., last_slot: _Optional[int] = ...) -> None: ...
