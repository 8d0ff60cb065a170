"""Leader routing: which node leads the partition of a key.

Any node forwards any request, so a missing or stale routing table costs one hop and nothing else. The table
is refreshed in the background, from a node that has just answered.
"""

from __future__ import annotations

from binascii import crc_hqx
from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from threading import Lock
from typing import Any

from google.protobuf.message import Message

from kvorum.nodes import Nodes
from kvorum.steps import LAYOUT, LIST_KEYSPACES, STATUS, Background, Metadata, Method, Send
from kvorum.v1 import admin_pb2
from kvorum.v1 import kv_pb2 as v1

_SLOTS = 16384
_MAX_AGE_S = 5.0
"""The age at which a table that is in use is refreshed."""
_MIN_AGE_S = 1.0
"""The same after a failure."""
_TIMEOUT_S = 1.0
"""The timeout of each call of a refresh."""


def slot_of(key: bytes) -> int:
    """CRC16 (XMODEM) of the key, or of its hash tag, modulo 16384, as in Redis Cluster."""
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return crc_hqx(tag if tag and closed else key, 0) % _SLOTS


@dataclass(frozen=True)
class Route:
    """What a request is routed by."""

    slot: int
    is_default_read: bool = False
    """It reads at the keyspace's default level, which any replica may be able to serve."""


def route_of(request: Message) -> Route | None:
    """The route of a request, by its first key; None without one, or if any replica serves its level."""
    if isinstance(request, v1.GetRequest):
        if request.consistency in (v1.CONSISTENCY_FOLLOWER, v1.CONSISTENCY_STALE):
            return None
        return Route(slot_of(request.key), request.consistency == v1.CONSISTENCY_UNSPECIFIED)
    if isinstance(request, v1.PutRequest | v1.DeleteRequest):
        return Route(slot_of(request.key))
    if isinstance(request, v1.BatchRequest) and request.operations:
        first = _inner(request.operations[0])
        reads = all(operation.HasField("get") for operation in request.operations)
        return route_of(first) if reads else Route(slot_of(first.key))
    if isinstance(request, v1.TxnRequest):
        if request.compares:
            return Route(slot_of(request.compares[0].key))
        if steps := request.success or request.failure:
            return Route(slot_of(_inner(steps[0]).key))
    return None


def _inner(operation: v1.Operation) -> Any:
    return getattr(operation, operation.WhichOneof("kind") or "get")


class Router:
    """The routing table of a keyspace and its refresh."""

    def __init__(self, keyspace: str, nodes: Nodes) -> None:
        self._keyspace = keyspace or "default"
        self._nodes = nodes
        # Last slot, first slot and leader, in slot order. An eventual keyspace has no leaders.
        self._partitions: list[tuple[int, int, int]] = []
        # The node behind each address that serves.
        self._node_ids: dict[str, int] = {}
        self._default_read_needs_leader = False
        self._has_traffic = False
        self._has_failed = False
        self._refreshed_at = float("-inf")
        self._lock = Lock()

    def leader(self, route: Route, now: float) -> str | None:
        """The address of the leader, if that is known and does not rest."""
        with self._lock:
            if route.is_default_read and not self._default_read_needs_leader:
                return None
            at = bisect_left(self._partitions, (route.slot,))
            if at == len(self._partitions):
                return None
            _, first_slot, leader = self._partitions[at]
            if route.slot < first_slot:
                return None
            ids = self._node_ids
            return next((node for node in self._nodes.available(now) if ids.get(node) == leader), None)

    def note_failure(self, node: str) -> None:
        """Routes nothing to an address until it has identified itself again."""
        with self._lock:
            self._node_ids.pop(node, None)
            self._has_failed = True

    def refresh(self, source: str, authorization: Metadata, now: float) -> list[Background]:
        """The calls of a refresh from a node that has just answered; none unless one is due."""
        with self._lock:
            # A client that makes a single request has no use for a table.
            has_traffic, self._has_traffic = self._has_traffic, True
            age = _MIN_AGE_S if self._has_failed else _MAX_AGE_S
            if not has_traffic or now < self._refreshed_at + age or len(self._nodes.addresses) == 1:
                return []
            self._refreshed_at, self._has_failed = now, False
            available = self._nodes.available(now)
            self._node_ids = {node: self._node_ids[node] for node in available if node in self._node_ids}
            # The source is asked again because the node behind an address can change.
            asked = [node for node in available if node == source or node not in self._node_ids]

        def call(
            node: str, method: Method[Any], request: Message, apply: Callable[[Any], None]
        ) -> Background:
            return Background(Send(node, method, request, _TIMEOUT_S, authorization), apply)

        return [
            call(source, LAYOUT, admin_pb2.LayoutRequest(keyspace=self._keyspace), self._set_partitions),
            call(source, LIST_KEYSPACES, admin_pb2.ListKeyspacesRequest(), self._set_keyspace),
            *(call(node, STATUS, admin_pb2.StatusRequest(), partial(self._identify, node)) for node in asked),
        ]

    def _set_partitions(self, layout: admin_pb2.LayoutResponse) -> None:
        led = [(one.last_slot, one.first_slot, one.leader) for one in layout.partitions if one.leader]
        with self._lock:
            self._partitions = led[:_SLOTS]

    def _set_keyspace(self, listed: admin_pb2.ListKeyspacesResponse) -> None:
        levels = [one.read_consistency for one in listed.keyspaces if one.name == self._keyspace]
        with self._lock:
            self._default_read_needs_leader = any(not one.startswith(("follower", "stale")) for one in levels)

    def _identify(self, node: str, status: admin_pb2.StatusResponse) -> None:
        with self._lock:
            if status.serving:
                self._node_ids[node] = status.node_id
            else:
                self._node_ids.pop(node, None)
