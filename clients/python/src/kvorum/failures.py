"""From what a call ended with to the error that the caller gets."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from kvorum.errors import Compacted, InvalidRequest, KvorumError, OutcomeUnknown, Unavailable

UNREACHABLE = "UNREACHABLE"
"""No node could be reached, or the node requires TLS."""
NOT_STRONG = "NOTSTRONG"
"""How an eventual keyspace refuses what only strong ones have, names for writes among it."""

_WRONG = {
    "INVALID",
    "NOKEYSPACE",
    NOT_STRONG,
    "CROSSSLOT",
    "KEYREUSED",
    "NOAUTH",
    "NOPERM",
    "UNIMPLEMENTED",
    "WRONGTYPE",
}
_FAULTS_OF_REQUESTS = {"INVALID_ARGUMENT", "FAILED_PRECONDITION", "UNAUTHENTICATED", "PERMISSION_DENIED"}
_PASSING = {
    UNREACHABLE,
    "UNAVAILABLE",
    "NOTSERVING",
    "NOTLEADER",
    "OVERLOAD",
    "COORDINATORLOST",
    "TIMEOUT",
}


class Effect(Enum):
    """Whether a request changes anything: decides what a lost connection means."""

    READS = auto()
    WRITES = auto()


@dataclass(frozen=True)
class Failed:
    """How a call failed, in the words of gRPC."""

    status: str
    """The name of the status code, such as ``"UNAVAILABLE"``."""
    text: str
    metadata: Mapping[str, str] = field(default_factory=dict)
    never_sent: bool = False
    """There was no connection on which the request could have left."""


def error_of_call(failed: Failed, effect: Effect, node: str) -> KvorumError:
    """The error of a whole request at a node."""
    code = failed.metadata.get("kvorum-code")
    if code is not None:
        return error_of_code(code, failed.metadata.get("kvorum-executed"), failed.text, effect)
    # Not an answer of kvorum: the connection failed, or something stands in between.
    if not blames_node(failed):
        return InvalidRequest("INVALID", failed.text)
    if failed.never_sent:
        return Unavailable(UNREACHABLE, f"cannot connect to {node}: {failed.text}")
    if failed.status == "UNIMPLEMENTED":
        return Unavailable(UNREACHABLE, f"{node} is not the gRPC port of a kvorum node, or it is too old")
    late = failed.status in ("DEADLINE_EXCEEDED", "CANCELLED")
    if effect is Effect.READS:
        if late:
            return Unavailable("TIMEOUT", "no answer in time")
        return Unavailable(UNREACHABLE, f"{node} did not answer: {failed.text}")
    if late:
        return OutcomeUnknown("TIMEOUT", "no answer in time; the outcome is unknown")
    text = f"the connection to {node} was lost; the outcome is unknown: {failed.text}"
    return OutcomeUnknown("COORDINATORLOST", text)


def blames_node(failed: Failed) -> bool:
    """Whether the node itself is at fault, so that others should be preferred for a while."""
    code = failed.metadata.get("kvorum-code")
    if code is not None:
        return code in ("NOTSERVING", UNREACHABLE)
    # Whoever answers nothing, or is no node of kvorum. What is wrong with the request is said by both.
    return failed.status not in _FAULTS_OF_REQUESTS


def error_of_code(code: str, executed: str | None, message: str, effect: Effect) -> KvorumError:
    """A failure that kvorum has named."""
    if code == "COMPACTED":
        return Compacted(code, message)
    if code in _WRONG:
        return InvalidRequest(code, message)
    if executed == "no" or effect is Effect.READS:
        return Unavailable(code, message)
    return OutcomeUnknown(code, message)


def is_transient(code: str) -> bool:
    """Whether a failure with this code may pass, or another node may not have it."""
    return code in _PASSING


def is_worth_repeating(error: KvorumError, named: bool) -> bool:
    """Whether another node, or the same one a little later, may do better.

    An unknown outcome is worth it only for what is named, and so not done twice.
    """
    if isinstance(error, InvalidRequest):
        return False
    return is_transient(error.code) and (error.executed == "no" or named)
