"""A client of kvorum, over gRPC.

>>> from kvorum import Client
>>> client = Client("127.0.0.1:50051")
>>> client.put("greeting", "hello")
>>> client.get("greeting")
b'hello'

Any node takes any request; the client learns which ones there are, spreads its requests over them and
leaves out those that do not answer.
"""

from kvorum.aio import AsyncClient
from kvorum.async_watcher import AsyncWatcher
from kvorum.client import Client
from kvorum.errors import (
    Compacted,
    Executed,
    InvalidRequest,
    KvorumError,
    OutcomeUnknown,
    Unavailable,
)
from kvorum.kvstore import KVStoreClient
from kvorum.options import Tls
from kvorum.types import (
    Absent,
    Changes,
    Delete,
    Event,
    EventKind,
    Expire,
    Get,
    HasValue,
    HasVersion,
    Increment,
    Item,
    Present,
    Put,
    TxnResult,
    Written,
)
from kvorum.watcher import Watcher

__all__ = [
    "Absent",
    "AsyncClient",
    "AsyncWatcher",
    "Changes",
    "Client",
    "Compacted",
    "Delete",
    "Event",
    "EventKind",
    "Executed",
    "Expire",
    "Get",
    "HasValue",
    "HasVersion",
    "Increment",
    "InvalidRequest",
    "Item",
    "KVStoreClient",
    "KvorumError",
    "OutcomeUnknown",
    "Present",
    "Put",
    "Tls",
    "TxnResult",
    "Unavailable",
    "Watcher",
    "Written",
]
