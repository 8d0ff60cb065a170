from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class KeyChange(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    KEY_CHANGE_UNSPECIFIED: _ClassVar[KeyChange]
    KEY_CHANGE_ROTATE: _ClassVar[KeyChange]
    KEY_CHANGE_REWRAP: _ClassVar[KeyChange]
KEY_CHANGE_UNSPECIFIED: KeyChange
KEY_CHANGE_ROTATE: KeyChange
KEY_CHANGE_REWRAP: KeyChange

class TopKeysRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TopKeysResponse(_message.Message):
    __slots__ = ("hot", "big")
    HOT_FIELD_NUMBER: _ClassVar[int]
    BIG_FIELD_NUMBER: _ClassVar[int]
    hot: _containers.RepeatedCompositeFieldContainer[TopKey]
    big: _containers.RepeatedCompositeFieldContainer[TopKey]
    def __init__(self, hot: _Optional[_Iterable[_Union[TopKey, _Mapping]]] = ..., big: _Optional[_Iterable[_Union[TopKey, _Mapping]]] = ...) -> None: ...

class TopKey(_message.Message):
    __slots__ = ("keyspace", "key", "amount")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    AMOUNT_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    amount: int
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., amount: _Optional[int] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("node_id", "serving", "detail", "rebuilding_partitions", "replication_factor", "started_s", "keys", "disk_bytes", "index_bytes", "index_limit_bytes", "pending_requests", "build", "leads", "waiting", "certificate_until_s", "engine", "partitions", "nodes_with_other_secret", "protocol_mismatch")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    SERVING_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    REBUILDING_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    STARTED_S_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEX_BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEX_LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    PENDING_REQUESTS_FIELD_NUMBER: _ClassVar[int]
    BUILD_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_UNTIL_S_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    NODES_WITH_OTHER_SECRET_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_MISMATCH_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    serving: bool
    detail: str
    rebuilding_partitions: int
    replication_factor: int
    started_s: int
    keys: int
    disk_bytes: int
    index_bytes: int
    index_limit_bytes: int
    pending_requests: int
    build: str
    leads: _containers.RepeatedCompositeFieldContainer[Led]
    waiting: _containers.RepeatedCompositeFieldContainer[Waiting]
    certificate_until_s: int
    engine: str
    partitions: PartitionHealth
    nodes_with_other_secret: _containers.RepeatedScalarFieldContainer[int]
    protocol_mismatch: bool
    def __init__(self, node_id: _Optional[int] = ..., serving: bool = ..., detail: _Optional[str] = ..., rebuilding_partitions: _Optional[int] = ..., replication_factor: _Optional[int] = ..., started_s: _Optional[int] = ..., keys: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., index_bytes: _Optional[int] = ..., index_limit_bytes: _Optional[int] = ..., pending_requests: _Optional[int] = ..., build: _Optional[str] = ..., leads: _Optional[_Iterable[_Union[Led, _Mapping]]] = ..., waiting: _Optional[_Iterable[_Union[Waiting, _Mapping]]] = ..., certificate_until_s: _Optional[int] = ..., engine: _Optional[str] = ..., partitions: _Optional[_Union[PartitionHealth, _Mapping]] = ..., nodes_with_other_secret: _Optional[_Iterable[int]] = ..., protocol_mismatch: bool = ...) -> None: ...

class PartitionHealth(_message.Message):
    __slots__ = ("total", "unavailable", "under_replicated", "quorum_lost", "unrecoverable_nodes", "stalled_nodes")
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_FIELD_NUMBER: _ClassVar[int]
    UNDER_REPLICATED_FIELD_NUMBER: _ClassVar[int]
    QUORUM_LOST_FIELD_NUMBER: _ClassVar[int]
    UNRECOVERABLE_NODES_FIELD_NUMBER: _ClassVar[int]
    STALLED_NODES_FIELD_NUMBER: _ClassVar[int]
    total: int
    unavailable: int
    under_replicated: int
    quorum_lost: int
    unrecoverable_nodes: _containers.RepeatedScalarFieldContainer[int]
    stalled_nodes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, total: _Optional[int] = ..., unavailable: _Optional[int] = ..., under_replicated: _Optional[int] = ..., quorum_lost: _Optional[int] = ..., unrecoverable_nodes: _Optional[_Iterable[int]] = ..., stalled_nodes: _Optional[_Iterable[int]] = ...) -> None: ...

class Led(_message.Message):
    __slots__ = ("keyspace", "partitions")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    partitions: int
    def __init__(self, keyspace: _Optional[str] = ..., partitions: _Optional[int] = ...) -> None: ...

class Waiting(_message.Message):
    __slots__ = ("node_id", "keys", "bytes", "dirty_slots")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    DIRTY_SLOTS_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    keys: int
    bytes: int
    dirty_slots: int
    def __init__(self, node_id: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., dirty_slots: _Optional[int] = ...) -> None: ...

class ListNodesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListNodesResponse(_message.Message):
    __slots__ = ("nodes", "gateways")
    NODES_FIELD_NUMBER: _ClassVar[int]
    GATEWAYS_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    gateways: _containers.RepeatedCompositeFieldContainer[Node]
    def __init__(self, nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ..., gateways: _Optional[_Iterable[_Union[Node, _Mapping]]] = ...) -> None: ...

class Node(_message.Message):
    __slots__ = ("id", "name", "host", "resp_port", "grpc_port", "http_port", "peer_port", "up", "heartbeat", "last_seen_s", "leads", "gossip_port", "state", "waiting", "pulse", "start_command", "region", "build")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    RESP_PORT_FIELD_NUMBER: _ClassVar[int]
    GRPC_PORT_FIELD_NUMBER: _ClassVar[int]
    HTTP_PORT_FIELD_NUMBER: _ClassVar[int]
    PEER_PORT_FIELD_NUMBER: _ClassVar[int]
    UP_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    LAST_SEEN_S_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    GOSSIP_PORT_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    PULSE_FIELD_NUMBER: _ClassVar[int]
    START_COMMAND_FIELD_NUMBER: _ClassVar[int]
    REGION_FIELD_NUMBER: _ClassVar[int]
    BUILD_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    host: str
    resp_port: int
    grpc_port: int
    http_port: int
    peer_port: int
    up: bool
    heartbeat: int
    last_seen_s: int
    leads: _containers.RepeatedCompositeFieldContainer[Led]
    gossip_port: int
    state: str
    waiting: Waiting
    pulse: Pulse
    start_command: str
    region: str
    build: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., host: _Optional[str] = ..., resp_port: _Optional[int] = ..., grpc_port: _Optional[int] = ..., http_port: _Optional[int] = ..., peer_port: _Optional[int] = ..., up: bool = ..., heartbeat: _Optional[int] = ..., last_seen_s: _Optional[int] = ..., leads: _Optional[_Iterable[_Union[Led, _Mapping]]] = ..., gossip_port: _Optional[int] = ..., state: _Optional[str] = ..., waiting: _Optional[_Union[Waiting, _Mapping]] = ..., pulse: _Optional[_Union[Pulse, _Mapping]] = ..., start_command: _Optional[str] = ..., region: _Optional[str] = ..., build: _Optional[str] = ...) -> None: ...

class Pulse(_message.Message):
    __slots__ = ("serving", "reads_per_second", "writes_per_second", "failures_per_second", "median_us", "p99_us", "keys", "memory_bytes", "cpu_percent", "disk_bytes", "disk_percent", "disk_full", "disk_slow", "clock_ahead_ms", "index_full", "disk_limit_bytes", "index_limit_bytes", "operations_per_second", "queue_delay_us", "layout_version", "rebuilding", "rebuilding_partitions", "started_s")
    SERVING_FIELD_NUMBER: _ClassVar[int]
    READS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    WRITES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    FAILURES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    MEDIAN_US_FIELD_NUMBER: _ClassVar[int]
    P99_US_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    CPU_PERCENT_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_PERCENT_FIELD_NUMBER: _ClassVar[int]
    DISK_FULL_FIELD_NUMBER: _ClassVar[int]
    DISK_SLOW_FIELD_NUMBER: _ClassVar[int]
    CLOCK_AHEAD_MS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FULL_FIELD_NUMBER: _ClassVar[int]
    DISK_LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEX_LIMIT_BYTES_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    QUEUE_DELAY_US_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_VERSION_FIELD_NUMBER: _ClassVar[int]
    REBUILDING_FIELD_NUMBER: _ClassVar[int]
    REBUILDING_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    STARTED_S_FIELD_NUMBER: _ClassVar[int]
    serving: bool
    reads_per_second: int
    writes_per_second: int
    failures_per_second: int
    median_us: int
    p99_us: int
    keys: int
    memory_bytes: int
    cpu_percent: int
    disk_bytes: int
    disk_percent: int
    disk_full: bool
    disk_slow: bool
    clock_ahead_ms: int
    index_full: bool
    disk_limit_bytes: int
    index_limit_bytes: int
    operations_per_second: int
    queue_delay_us: int
    layout_version: int
    rebuilding: bool
    rebuilding_partitions: int
    started_s: int
    def __init__(self, serving: bool = ..., reads_per_second: _Optional[int] = ..., writes_per_second: _Optional[int] = ..., failures_per_second: _Optional[int] = ..., median_us: _Optional[int] = ..., p99_us: _Optional[int] = ..., keys: _Optional[int] = ..., memory_bytes: _Optional[int] = ..., cpu_percent: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., disk_percent: _Optional[int] = ..., disk_full: bool = ..., disk_slow: bool = ..., clock_ahead_ms: _Optional[int] = ..., index_full: bool = ..., disk_limit_bytes: _Optional[int] = ..., index_limit_bytes: _Optional[int] = ..., operations_per_second: _Optional[int] = ..., queue_delay_us: _Optional[int] = ..., layout_version: _Optional[int] = ..., rebuilding: bool = ..., rebuilding_partitions: _Optional[int] = ..., started_s: _Optional[int] = ...) -> None: ...

class ListKeyspacesRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListKeyspacesResponse(_message.Message):
    __slots__ = ("keyspaces",)
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    keyspaces: _containers.RepeatedCompositeFieldContainer[Keyspace]
    def __init__(self, keyspaces: _Optional[_Iterable[_Union[Keyspace, _Mapping]]] = ...) -> None: ...

class Keyspace(_message.Message):
    __slots__ = ("id", "name", "mode", "read_consistency", "write_consistency", "partitions", "replication_factor", "database", "regions", "leader_region", "max_size", "eviction", "replicas", "keys")
    class RegionsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    READ_CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    WRITE_CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    DATABASE_FIELD_NUMBER: _ClassVar[int]
    REGIONS_FIELD_NUMBER: _ClassVar[int]
    LEADER_REGION_FIELD_NUMBER: _ClassVar[int]
    MAX_SIZE_FIELD_NUMBER: _ClassVar[int]
    EVICTION_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    mode: str
    read_consistency: str
    write_consistency: str
    partitions: int
    replication_factor: int
    database: int
    regions: _containers.ScalarMap[str, int]
    leader_region: str
    max_size: int
    eviction: str
    replicas: int
    keys: int
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., mode: _Optional[str] = ..., read_consistency: _Optional[str] = ..., write_consistency: _Optional[str] = ..., partitions: _Optional[int] = ..., replication_factor: _Optional[int] = ..., database: _Optional[int] = ..., regions: _Optional[_Mapping[str, int]] = ..., leader_region: _Optional[str] = ..., max_size: _Optional[int] = ..., eviction: _Optional[str] = ..., replicas: _Optional[int] = ..., keys: _Optional[int] = ...) -> None: ...

class LayoutRequest(_message.Message):
    __slots__ = ("keyspace",)
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    def __init__(self, keyspace: _Optional[str] = ...) -> None: ...

class LayoutResponse(_message.Message):
    __slots__ = ("version", "partitions")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    version: int
    partitions: _containers.RepeatedCompositeFieldContainer[Partition]
    def __init__(self, version: _Optional[int] = ..., partitions: _Optional[_Iterable[_Union[Partition, _Mapping]]] = ...) -> None: ...

class Partition(_message.Message):
    __slots__ = ("first_slot", "last_slot", "replicas", "leader")
    FIRST_SLOT_FIELD_NUMBER: _ClassVar[int]
    LAST_SLOT_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    first_slot: int
    last_slot: int
    replicas: _containers.RepeatedScalarFieldContainer[int]
    leader: int
    def __init__(self, first_slot: _Optional[int] = ..., last_slot: _Optional[int] = ..., replicas: _Optional[_Iterable[int]] = ..., leader: _Optional[int] = ...) -> None: ...

class RouteRequest(_message.Message):
    __slots__ = ("keyspace", "key")
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    keyspace: str
    key: bytes
    def __init__(self, keyspace: _Optional[str] = ..., key: _Optional[bytes] = ...) -> None: ...

class RouteResponse(_message.Message):
    __slots__ = ("slot", "partition", "layout_version", "replicas", "leader")
    SLOT_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    LAYOUT_VERSION_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    slot: int
    partition: int
    layout_version: int
    replicas: _containers.RepeatedCompositeFieldContainer[Node]
    leader: int
    def __init__(self, slot: _Optional[int] = ..., partition: _Optional[int] = ..., layout_version: _Optional[int] = ..., replicas: _Optional[_Iterable[_Union[Node, _Mapping]]] = ..., leader: _Optional[int] = ...) -> None: ...

class RepairRequest(_message.Message):
    __slots__ = ("peer",)
    PEER_FIELD_NUMBER: _ClassVar[int]
    peer: int
    def __init__(self, peer: _Optional[int] = ...) -> None: ...

class RepairResponse(_message.Message):
    __slots__ = ("clock",)
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    clock: int
    def __init__(self, clock: _Optional[int] = ...) -> None: ...

class RepairStatusRequest(_message.Message):
    __slots__ = ("since", "keyspace")
    SINCE_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    since: int
    keyspace: str
    def __init__(self, since: _Optional[int] = ..., keyspace: _Optional[str] = ...) -> None: ...

class RepairStatusResponse(_message.Message):
    __slots__ = ("node_id", "clock", "peers", "scrub_bytes_per_second", "last_scrub_ms", "keyspaces", "quarantined")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CLOCK_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    SCRUB_BYTES_PER_SECOND_FIELD_NUMBER: _ClassVar[int]
    LAST_SCRUB_MS_FIELD_NUMBER: _ClassVar[int]
    KEYSPACES_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    clock: int
    peers: _containers.RepeatedCompositeFieldContainer[PeerRepair]
    scrub_bytes_per_second: int
    last_scrub_ms: int
    keyspaces: _containers.RepeatedCompositeFieldContainer[KeyspaceRepair]
    quarantined: int
    def __init__(self, node_id: _Optional[int] = ..., clock: _Optional[int] = ..., peers: _Optional[_Iterable[_Union[PeerRepair, _Mapping]]] = ..., scrub_bytes_per_second: _Optional[int] = ..., last_scrub_ms: _Optional[int] = ..., keyspaces: _Optional[_Iterable[_Union[KeyspaceRepair, _Mapping]]] = ..., quarantined: _Optional[int] = ...) -> None: ...

class KeyspaceRepair(_message.Message):
    __slots__ = ("name", "floor_age_ms", "tombstones", "held_up_by")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FLOOR_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    HELD_UP_BY_FIELD_NUMBER: _ClassVar[int]
    name: str
    floor_age_ms: int
    tombstones: int
    held_up_by: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, name: _Optional[str] = ..., floor_age_ms: _Optional[int] = ..., tombstones: _Optional[int] = ..., held_up_by: _Optional[_Iterable[int]] = ...) -> None: ...

class PeerRepair(_message.Message):
    __slots__ = ("node_id", "up", "partitions", "compared", "differing", "last_compared_ms", "last_clean_ms", "sessions", "failures", "last_failure", "sent", "received", "bytes")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    UP_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    COMPARED_FIELD_NUMBER: _ClassVar[int]
    DIFFERING_FIELD_NUMBER: _ClassVar[int]
    LAST_COMPARED_MS_FIELD_NUMBER: _ClassVar[int]
    LAST_CLEAN_MS_FIELD_NUMBER: _ClassVar[int]
    SESSIONS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    LAST_FAILURE_FIELD_NUMBER: _ClassVar[int]
    SENT_FIELD_NUMBER: _ClassVar[int]
    RECEIVED_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    up: bool
    partitions: int
    compared: int
    differing: int
    last_compared_ms: int
    last_clean_ms: int
    sessions: int
    failures: int
    last_failure: str
    sent: int
    received: int
    bytes: int
    def __init__(self, node_id: _Optional[int] = ..., up: bool = ..., partitions: _Optional[int] = ..., compared: _Optional[int] = ..., differing: _Optional[int] = ..., last_compared_ms: _Optional[int] = ..., last_clean_ms: _Optional[int] = ..., sessions: _Optional[int] = ..., failures: _Optional[int] = ..., last_failure: _Optional[str] = ..., sent: _Optional[int] = ..., received: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class Quarantined(_message.Message):
    __slots__ = ("version", "keyspace", "key", "cause", "since_ms", "deletion", "value_length", "value", "expires_at_ms")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    KEYSPACE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    SINCE_MS_FIELD_NUMBER: _ClassVar[int]
    DELETION_FIELD_NUMBER: _ClassVar[int]
    VALUE_LENGTH_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_MS_FIELD_NUMBER: _ClassVar[int]
    version: str
    keyspace: str
    key: bytes
    cause: str
    since_ms: int
    deletion: bool
    value_length: int
    value: bytes
    expires_at_ms: int
    def __init__(self, version: _Optional[str] = ..., keyspace: _Optional[str] = ..., key: _Optional[bytes] = ..., cause: _Optional[str] = ..., since_ms: _Optional[int] = ..., deletion: bool = ..., value_length: _Optional[int] = ..., value: _Optional[bytes] = ..., expires_at_ms: _Optional[int] = ...) -> None: ...

class ListQuarantinedRequest(_message.Message):
    __slots__ = ("from_version", "limit")
    FROM_VERSION_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    from_version: str
    limit: int
    def __init__(self, from_version: _Optional[str] = ..., limit: _Optional[int] = ...) -> None: ...

class ListQuarantinedResponse(_message.Message):
    __slots__ = ("records", "next_version")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    NEXT_VERSION_FIELD_NUMBER: _ClassVar[int]
    records: _containers.RepeatedCompositeFieldContainer[Quarantined]
    next_version: str
    def __init__(self, records: _Optional[_Iterable[_Union[Quarantined, _Mapping]]] = ..., next_version: _Optional[str] = ...) -> None: ...

class GetQuarantinedRequest(_message.Message):
    __slots__ = ("version",)
    VERSION_FIELD_NUMBER: _ClassVar[int]
    version: str
    def __init__(self, version: _Optional[str] = ...) -> None: ...

class GetQuarantinedResponse(_message.Message):
    __slots__ = ("record",)
    RECORD_FIELD_NUMBER: _ClassVar[int]
    record: Quarantined
    def __init__(self, record: _Optional[_Union[Quarantined, _Mapping]] = ...) -> None: ...

class RestoreQuarantinedRequest(_message.Message):
    __slots__ = ("version", "replace", "timeout_ms")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REPLACE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    version: str
    replace: bool
    timeout_ms: int
    def __init__(self, version: _Optional[str] = ..., replace: bool = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class RestoreQuarantinedResponse(_message.Message):
    __slots__ = ("version", "acked")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ACKED_FIELD_NUMBER: _ClassVar[int]
    version: str
    acked: int
    def __init__(self, version: _Optional[str] = ..., acked: _Optional[int] = ...) -> None: ...

class DropQuarantinedRequest(_message.Message):
    __slots__ = ("version", "all")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ALL_FIELD_NUMBER: _ClassVar[int]
    version: str
    all: bool
    def __init__(self, version: _Optional[str] = ..., all: bool = ...) -> None: ...

class DropQuarantinedResponse(_message.Message):
    __slots__ = ("dropped",)
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    dropped: int
    def __init__(self, dropped: _Optional[int] = ...) -> None: ...

class KeyStatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class KeyStatusResponse(_message.Message):
    __slots__ = ("node_id", "keys")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    node_id: int
    keys: Keys
    def __init__(self, node_id: _Optional[int] = ..., keys: _Optional[_Union[Keys, _Mapping]] = ...) -> None: ...

class Keys(_message.Message):
    __slots__ = ("master_key", "data_key", "pending", "log_bytes", "former_bytes", "has_former")
    MASTER_KEY_FIELD_NUMBER: _ClassVar[int]
    DATA_KEY_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    LOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    FORMER_BYTES_FIELD_NUMBER: _ClassVar[int]
    HAS_FORMER_FIELD_NUMBER: _ClassVar[int]
    master_key: str
    data_key: str
    pending: bool
    log_bytes: int
    former_bytes: int
    has_former: bool
    def __init__(self, master_key: _Optional[str] = ..., data_key: _Optional[str] = ..., pending: bool = ..., log_bytes: _Optional[int] = ..., former_bytes: _Optional[int] = ..., has_former: bool = ...) -> None: ...

class ChangeKeyRequest(_message.Message):
    __slots__ = ("change",)
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    change: KeyChange
    def __init__(self, change: _Optional[_Union[KeyChange, str]] = ...) -> None: ...

class ChangeKeyResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...
