"""What a client needs to know."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from os import PathLike

from kvorum.errors import InvalidRequest

_LONGEST_TIMEOUT_S = 600.0

Token = str | Callable[[], str]
"""A token, or what gives the one that is valid now."""


@dataclass(frozen=True)
class Tls:
    """Which servers are trusted, and who the client is: paths of PEM files.

    Without `ca` the authorities are trusted that gRPC knows. `cert` and `key` go together, and are for
    servers that want to know by a certificate who asks.
    """

    ca: str | PathLike[str] | None = None
    cert: str | PathLike[str] | None = None
    key: str | PathLike[str] | None = None


@dataclass(frozen=True)
class Options:
    """What the core of a client needs to know; :class:`kvorum.Client` explains it."""

    nodes: tuple[str, ...]
    token: Token | None = None
    keyspace: str = "default"
    consistency: str | None = None
    timeout: float = 2.0
    retries_per_ten: int = 2
    discover: bool = True

    def __post_init__(self) -> None:
        if not self.nodes:
            raise InvalidRequest("INVALID", "a client needs the address of at least one node")
        for node in self.nodes:
            host, _, port = node.rpartition(":")
            if not host or "/" in node or not port.isdecimal():
                raise InvalidRequest("INVALID", f"{node!r} is no address; one looks like db1:50051")
        if not 0 < self.timeout <= _LONGEST_TIMEOUT_S:
            text = f"the timeout lies between 0 and {_LONGEST_TIMEOUT_S:.0f} seconds"
            raise InvalidRequest("INVALID", text)
