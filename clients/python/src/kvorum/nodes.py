"""The nodes that a client knows, and which of them to ask next."""

from __future__ import annotations

from collections.abc import Iterable
from threading import Lock

from kvorum.errors import InvalidRequest

_FIRST_REST_S = 1.0
_LONGEST_REST_S = 30.0
_LEARNS_EVERY_S = 30.0


class Nodes:
    """The nodes that the client was told about, and those that the cluster has named since.

    One that fails is left alone for a while, and longer each time, while others are there: what the
    cluster calls a node may be an address that this client cannot reach.
    """

    def __init__(self, given: Iterable[str], discover: bool, first: int) -> None:
        self._given = list(dict.fromkeys(given))
        if not self._given:
            raise InvalidRequest("INVALID", "a client needs the address of at least one node")
        self._all = self._given
        self._turn = first
        self._failures: dict[str, int] = {}
        self._rests_until: dict[str, float] = {}
        self._learns_at = 0.0 if discover else float("inf")
        self._lock = Lock()

    @property
    def addresses(self) -> list[str]:
        """All of them."""
        return list(self._all)

    def choose(self, now: float) -> str:
        """The next one in turn that does not rest; if all do, the one that has rested enough first."""
        with self._lock:
            first = self._turn % len(self._all)
            self._turn += 1
            in_turn = self._all[first:] + self._all[:first]
            return min(in_turn, key=lambda node: max(self._rests_until.get(node, now), now))

    def choose_other(self, avoid: str | None, now: float) -> str:
        """Like :meth:`choose`, passing over one turn of the node to `avoid`."""
        node = self.choose(now)
        return self.choose(now) if node == avoid else node

    def available(self, now: float) -> list[str]:
        """Those that do not rest, the given ones first."""
        with self._lock:
            return [node for node in self._all if self._rests_until.get(node, now) <= now]

    def note(self, node: str, failed: bool, now: float) -> None:
        """Notes how an attempt at a node ended."""
        with self._lock:
            if not failed:
                self._failures.pop(node, None)
                self._rests_until.pop(node, None)
                return
            failures = self._failures[node] = self._failures.get(node, 0) + 1
            rest = min(_FIRST_REST_S * 2 ** min(failures - 1, 10), _LONGEST_REST_S)
            self._rests_until[node] = now + rest

    def want_learning(self, now: float) -> bool:
        """Whether it is time to ask who is there; says so to one caller each time."""
        with self._lock:
            if now < self._learns_at:
                return False
            self._learns_at = now + _LEARNS_EVERY_S
            return True

    def learn(self, named: Iterable[str]) -> None:
        """Takes over what the cluster says of itself; what the client was given stays."""
        with self._lock:
            self._all = list(dict.fromkeys([*self._given, *named]))
