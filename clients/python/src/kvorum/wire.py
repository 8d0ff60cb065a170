"""Between the types of this package and the messages of kvorum.v1."""

from __future__ import annotations

import math
from collections.abc import Sequence

from kvorum.errors import InvalidRequest, KvorumError
from kvorum.failures import Effect, error_of_code
from kvorum.types import (
    Condition,
    Delete,
    Expire,
    Get,
    HasValue,
    HasVersion,
    Increment,
    Item,
    Present,
    Put,
    Result,
    Step,
    Text,
    Written,
)
from kvorum.v1 import kv_pb2 as v1

_LEVELS = {
    "one": v1.CONSISTENCY_ONE,
    "quorum": v1.CONSISTENCY_QUORUM,
    "all": v1.CONSISTENCY_ALL,
    "local_one": v1.CONSISTENCY_LOCAL_ONE,
    "local_quorum": v1.CONSISTENCY_LOCAL_QUORUM,
    "lease": v1.CONSISTENCY_LEASE,
    "safe": v1.CONSISTENCY_SAFE,
    "follower": v1.CONSISTENCY_FOLLOWER,
}
_WRITES = {"one", "quorum", "all", "local_one", "local_quorum"}


def raw(text: Text) -> bytes:
    """The bytes of a key or a value."""
    return text.encode() if isinstance(text, str) else text


def milliseconds(seconds: float) -> int:
    """A time to live as messages have it."""
    if not 0 < seconds < math.inf:
        raise InvalidRequest("INVALID", f"a time to live of {seconds} seconds; it is more than zero")
    return math.ceil(seconds * 1000)


def read_level(level: str | None) -> tuple[v1.Consistency, int]:
    """How a read is made, and how old its answer may be in milliseconds."""
    if level is None:
        return v1.CONSISTENCY_UNSPECIFIED, 0
    name, _, age = level.partition(":")
    if name == "stale" and age.isdecimal():
        return v1.CONSISTENCY_STALE, int(age)
    if level not in _LEVELS:
        known = ", ".join(_LEVELS)
        text = f"there is no consistency {level!r}; they are {known}, stale:MILLISECONDS"
        raise InvalidRequest("INVALID", text)
    return _LEVELS[level], 0


def write_level(level: str | None) -> v1.Consistency:
    """How a write is made: what only says how to read says nothing of it."""
    wire, _ = read_level(level)
    return wire if level in _WRITES else v1.CONSISTENCY_UNSPECIFIED


def operation(step: Step, keyspace: str = "", consistency: str | None = None) -> v1.Operation:
    """An operation. One of a transaction names neither keyspace nor consistency."""
    key = raw(step.key)
    if isinstance(step, Get):
        level, max_stale_ms = read_level(consistency)
        get = v1.GetRequest(keyspace=keyspace, key=key, consistency=level, max_stale_ms=max_stale_ms)
        return v1.Operation(get=get)
    if isinstance(step, Increment):
        return v1.Operation(increment=v1.IncrementRequest(key=key, by=step.by))
    level = write_level(consistency)
    if isinstance(step, Delete):
        delete = v1.DeleteRequest(keyspace=keyspace, key=key, consistency=level)
        return v1.Operation(delete=delete)
    ttl_ms = None if step.ttl is None else milliseconds(step.ttl)
    if isinstance(step, Expire):
        return v1.Operation(expire=v1.ExpireRequest(key=key, ttl_ms=ttl_ms))
    value = raw(step.value)
    put = v1.PutRequest(keyspace=keyspace, key=key, value=value, consistency=level, ttl_ms=ttl_ms)
    return v1.Operation(put=put)


def compare(condition: Condition) -> v1.Compare:
    """What must hold."""
    key = raw(condition.key)
    if isinstance(condition, HasValue):
        return v1.Compare(key=key, value=raw(condition.value))
    if isinstance(condition, HasVersion):
        return v1.Compare(key=key, version=condition.version)
    return v1.Compare(key=key, exists=isinstance(condition, Present))


def effect_of(steps: Sequence[Step]) -> Effect:
    """Whether any of them changes something."""
    reads = all(isinstance(step, Get) for step in steps)
    return Effect.READS if reads else Effect.WRITES


def item(key: bytes, found: v1.GetResponse | v1.Item) -> Item:
    """What was found under a key."""
    expires_at = found.expires_at_ms / 1000 if found.expires_at_ms else None
    return Item(key, found.value, found.version, found.value_length, expires_at, found.type or "string")


def written(answer: v1.PutResponse | v1.DeleteResponse) -> Written:
    """What became of a write."""
    return Written(answer.version, answer.acked, answer.was_live)


def results(steps: Sequence[Step], answers: Sequence[v1.OperationResult]) -> list[Result]:
    """What became of each step."""
    if len(steps) != len(answers):
        raise broken(f"{len(answers)} answers to {len(steps)} operations", effect_of(steps))
    return [_result(step, answer) for step, answer in zip(steps, answers, strict=True)]


def _result(step: Step, result: v1.OperationResult) -> Result:
    kind = result.WhichOneof("kind")
    if kind == "failure":
        failure = result.failure
        return error_of_code(failure.code, failure.executed, failure.message, effect_of([step]))
    if kind != type(step).__name__.lower():
        return broken("the answer is not one to the operation", effect_of([step]))
    if isinstance(step, Get):
        return item(raw(step.key), result.get) if result.get.found else None
    if isinstance(step, Increment):
        return result.increment.value
    if isinstance(step, Expire):
        return result.expire.found
    return written(result.put if isinstance(step, Put) else result.delete)


def broken(text: str, effect: Effect) -> KvorumError:
    """An answer that no node of kvorum gives."""
    return error_of_code("BROKEN", None, text, effect)
