"""The client without its connections: what each verb asks, and what the answer means.

Every request is a generator of steps. :class:`kvorum.Client` and :class:`kvorum.AsyncClient` carry them
out, each in its own way, and send back what came of them; nothing else differs between the two.
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from kvorum import wire
from kvorum.attempts import Attempts
from kvorum.errors import InvalidRequest, KvorumError, OutcomeUnknown
from kvorum.failures import NOT_STRONG, Effect
from kvorum.options import Options
from kvorum.steps import BATCH, DELETE, GET, PUT, TXN, Steps
from kvorum.types import (
    Absent,
    Condition,
    Delete,
    Get,
    HasValue,
    HasVersion,
    Increment,
    Item,
    Operation,
    Put,
    Result,
    Step,
    Text,
    TxnResult,
    Written,
)
from kvorum.v1 import kv_pb2 as v1

T = TypeVar("T")


class Core:
    """The verbs. :class:`kvorum.Client` explains them."""

    def __init__(
        self,
        options: Options,
        now: Callable[[], float] = time.monotonic,
        chance: Callable[[], float] = random.random,
    ) -> None:
        self.options = options
        self.attempts = Attempts(options, now, chance)

    def item(
        self, key: Text, header_only: bool, min_version: str | None, consistency: str | None
    ) -> Steps[Item | None]:
        request = self._operation(Get(key), consistency).get
        request.header_only = header_only
        request.min_version = min_version or ""
        answer = yield from self.attempts.run(GET, request, Effect.READS)
        return wire.item(wire.raw(key), answer) if answer.found else None

    def get(self, key: Text, min_version: str | None, consistency: str | None) -> Steps[bytes | None]:
        item = yield from self.item(key, False, min_version, consistency)
        return None if item is None else item.value

    def put(self, put: Put, consistency: str | None) -> Steps[Written]:
        request = self._operation(put, consistency).put
        answer = yield from self.attempts.run(PUT, request, Effect.WRITES)
        return wire.written(answer)

    def delete(self, key: Text, consistency: str | None) -> Steps[Written]:
        request = self._operation(Delete(key), consistency).delete
        answer = yield from self.attempts.run(DELETE, request, Effect.WRITES)
        return wire.written(answer)

    def batch(self, operations: Sequence[Operation]) -> Steps[list[Result]]:
        effect = wire.effect_of(operations)
        request = v1.BatchRequest(operations=[self._operation(one) for one in operations])
        named = not self.attempts.names.are_refused
        answer = yield from self.attempts.run(BATCH, request, effect)
        if named and any(result.failure.code == NOT_STRONG for result in answer.results):
            # An eventual keyspace has refused the names, and done nothing that has one.
            self.attempts.names.are_refused = True
            answer = yield from self.attempts.run(BATCH, request, effect)
        return wire.results(operations, answer.results)

    def txn(
        self,
        compare: Sequence[Condition],
        then: Sequence[Step],
        otherwise: Sequence[Step],
        atomic: bool = True,
    ) -> Steps[TxnResult]:
        request = v1.TxnRequest(
            keyspace=self.options.keyspace,
            compares=[wire.compare(condition) for condition in compare],
            success=[wire.operation(step) for step in then],
            failure=[wire.operation(step) for step in otherwise],
            atomic=atomic,
        )
        effect = wire.effect_of([*then, *otherwise])
        answer = yield from self.attempts.run(TXN, request, effect)
        if atomic and any(result.HasField("failure") for result in answer.results):
            text = "a step failed, and this node is too old to roll back: other steps may have been applied"
            raise OutcomeUnknown("BROKEN", text)
        taken = then if answer.succeeded else otherwise
        return TxnResult(answer.succeeded, wire.results(taken, answer.results))

    def cas(self, put: Put, expected: Text | None, version: str | None) -> Steps[Written | None]:
        condition: Condition = Absent(put.key)
        if expected is not None and version is not None:
            raise InvalidRequest("INVALID", "compare with a value or with a version, not with both")
        if expected is not None:
            condition = HasValue(put.key, expected)
        if version is not None:
            condition = HasVersion(put.key, version)
        outcome = yield from self.txn([condition], [put], [], atomic=False)
        return _only(outcome, Written) if outcome.held else None

    def incr(self, key: Text, by: int) -> Steps[int]:
        outcome = yield from self.txn([], [Increment(key, by)], [], atomic=False)
        return _only(outcome, int)

    def _operation(self, operation: Operation, consistency: str | None = None) -> v1.Operation:
        """An operation that stands alone or in a batch: it says where, and what it must promise."""
        level = consistency or self.options.consistency
        return wire.operation(operation, self.options.keyspace, level)


def _only(outcome: TxnResult, kind: type[T]) -> T:
    """What the only step of a transaction gave."""
    result = outcome.results[0]
    if isinstance(result, kind):
        return result
    if isinstance(result, KvorumError):
        raise result
    raise wire.broken("the answer is not one to the step", Effect.WRITES)
