"""What requests take and give."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from kvorum.errors import KvorumError

Text = str | bytes
"""A key or a value: bytes, or a text that is sent as UTF-8."""


@dataclass(frozen=True)
class Item:
    """A key with its value, as it was found."""

    key: bytes
    value: bytes
    """Empty when only what is known of it was asked for, and for a collection."""
    version: str
    """Versions compare as texts: of two, the larger is the newer."""
    size: int
    """The length of the value in bytes."""
    expires_at: float | None
    """When it stops being visible, in seconds since 1970 as ``time.time()`` tells; never if None."""
    type: str = "string"
    """As Redis names it: ``"string"``, or a collection: hash, list, set, zset or stream."""


@dataclass(frozen=True)
class Written:
    """A write that was acknowledged."""

    version: str
    """The version under which it took effect."""
    acked: int
    """How many replicas had it on disk when the answer was made."""
    was_live: bool
    """Whether the key had a value before, as far as those replicas knew."""


@dataclass(frozen=True)
class Get:
    """Read a key: gives an :class:`Item`, or None."""

    key: Text


@dataclass(frozen=True)
class Put:
    """Store a value, for ever or for `ttl` seconds: gives a :class:`Written`."""

    key: Text
    value: Text
    ttl: float | None = None


@dataclass(frozen=True)
class Delete:
    """Delete a key: gives a :class:`Written`."""

    key: Text


@dataclass(frozen=True)
class Increment:
    """Add to the decimal integer that a value is, none counting as zero: gives the sum.

    Only in a transaction.
    """

    key: Text
    by: int = 1


@dataclass(frozen=True)
class Expire:
    """Let a value be visible for `ttl` more seconds, or for ever: gives whether there was one.

    Only in a transaction.
    """

    key: Text
    ttl: float | None = None


@dataclass(frozen=True)
class Absent:
    """Holds if the key has no value."""

    key: Text


@dataclass(frozen=True)
class Present:
    """Holds if the key has a value."""

    key: Text


@dataclass(frozen=True)
class HasValue:
    """Holds if the key has exactly this value."""

    key: Text
    value: Text


@dataclass(frozen=True)
class HasVersion:
    """Holds if the value of the key has exactly this version."""

    key: Text
    version: str


Operation = Get | Put | Delete
"""One operation of a batch."""
Step = Get | Put | Delete | Increment | Expire
"""One step of a transaction."""
Condition = Absent | Present | HasValue | HasVersion
"""What a transaction compares."""
Result = Item | Written | int | bool | KvorumError | None
"""What an operation or a step gave, as its class says; the error if it alone failed."""


@dataclass(frozen=True)
class TxnResult:
    """What a transaction gave."""

    held: bool
    """Whether all conditions held."""
    results: list[Result]
    """What became of the steps that were chosen, in their order."""


EventKind = Literal["put", "delete", "expire", "flush"]
"""What happened to a key. A flush deleted all keys of a partition."""


@dataclass(frozen=True)
class Event:
    """A change that a watch has seen."""

    kind: EventKind
    key: bytes
    """Empty for a flush."""
    version: str
    value: bytes | None = None
    """For a put, unless the key holds a collection or only headers are watched."""
    type: str | None = None
    """For a put, as in :class:`Item`."""
    expires_at: float | None = None
    """For a put, as in :class:`Item`."""
    slots: range | None = None
    """For a flush: the hash slots whose keys were deleted."""


@dataclass(frozen=True)
class Changes:
    """One response of a watch."""

    events: list[Event]
    """Whole transactions, in commit order per partition. Empty if only the cursor has advanced."""
    cursor: str | None
    """Resumes a watch after these events. None until the initial state is complete."""
