"""What the core of a client asks of its connections: the steps of a request."""

from __future__ import annotations

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message

from kvorum.v1 import admin_pb2
from kvorum.v1 import kv_pb2 as v1

T = TypeVar("T")
Answer = TypeVar("Answer", bound=Message)
Metadata = tuple[tuple[str, str], ...]


@dataclass(frozen=True)
class Method(Generic[Answer]):
    """A method of the gRPC interface."""

    path: str
    answer: type[Answer]
    streams: bool = False
    """It answers with a stream, whose first message is the answer."""


@dataclass(frozen=True)
class Send:
    """Send a request. Comes back as its answer, or as :class:`kvorum.failures.Failed`."""

    node: str
    method: Method[Any]
    request: Message
    timeout: float
    metadata: Metadata


@dataclass(frozen=True)
class Pause:
    """Wait so many seconds."""

    seconds: float


@dataclass(frozen=True)
class Background:
    """Send a request without waiting for it. `apply` gets its answer, or an empty one if it fails."""

    send: Send
    apply: Callable[[Any], None]


Steps = Generator[Send | Pause | Background, Any, T]
"""A request under way, which ends with a `T`."""

GET = Method("/kvorum.v1.Kv/Get", v1.GetResponse)
PUT = Method("/kvorum.v1.Kv/Put", v1.PutResponse)
DELETE = Method("/kvorum.v1.Kv/Delete", v1.DeleteResponse)
BATCH = Method("/kvorum.v1.Kv/Batch", v1.BatchResponse)
TXN = Method("/kvorum.v1.Kv/Txn", v1.TxnResponse)
SCAN = Method("/kvorum.v1.Kv/Scan", v1.ScanResponse, streams=True)
WATCH = Method("/kvorum.v1.Kv/Watch", v1.WatchResponse, streams=True)
STATUS = Method("/kvorum.v1.Admin/Status", admin_pb2.StatusResponse)
LAYOUT = Method("/kvorum.v1.Admin/Layout", admin_pb2.LayoutResponse)
LIST_KEYSPACES = Method("/kvorum.v1.Admin/ListKeyspaces", admin_pb2.ListKeyspacesResponse)
LIST_NODES = Method("/kvorum.v1.Admin/ListNodes", admin_pb2.ListNodesResponse)
