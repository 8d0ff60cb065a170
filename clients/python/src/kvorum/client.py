"""The client whose methods wait for the answer."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from typing import Any, ClassVar, TypeVar

import grpc

from kvorum.channels import Configured, failed, stub
from kvorum.pages import Pages
from kvorum.steps import WATCH, Background, Pause, Send, Steps
from kvorum.subscription import Subscription
from kvorum.types import (
    Condition,
    Item,
    Operation,
    Put,
    Result,
    Step,
    Text,
    TxnResult,
    Written,
)
from kvorum.watcher import Watcher

T = TypeVar("T")


class Client(Configured):
    """A client of a cluster. Threads may share it.

    Every method raises :class:`kvorum.KvorumError`, which says whether the request may have been executed.
    """

    _library: ClassVar[Any] = grpc

    def get(
        self, key: Text, *, min_version: str | None = None, consistency: str | None = None
    ) -> bytes | None:
        """The value of a key; None if it has none.

        An answer older than `min_version` is not accepted: with the version of a write, a read of an
        eventual keyspace sees that write through whatever node.
        """
        return self._do(self._core.get(key, min_version, consistency))

    def item(
        self,
        key: Text,
        *,
        header_only: bool = False,
        min_version: str | None = None,
        consistency: str | None = None,
    ) -> Item | None:
        """The value of a key with its version and expiry; without the value if `header_only`."""
        return self._do(self._core.item(key, header_only, min_version, consistency))

    def put(
        self, key: Text, value: Text, *, ttl: float | None = None, consistency: str | None = None
    ) -> Written:
        """Stores a value, for ever or for `ttl` seconds."""
        return self._do(self._core.put(Put(key, value, ttl), consistency))

    def delete(self, key: Text, *, consistency: str | None = None) -> Written:
        """Deletes a key. Deleting a key that has no value is no error."""
        return self._do(self._core.delete(key, consistency))

    def batch(self, operations: Sequence[Operation]) -> list[Result]:
        """Runs independent operations in one call, in no certain order. There is a result for each, in
        their order; that of one which failed is its error."""
        return self._do(self._core.batch(operations))

    def scan(
        self,
        prefix: Text = b"",
        *,
        limit: int | None = None,
        header_only: bool = False,
        consistency: str | None = None,
    ) -> Iterator[Item]:
        """Every item whose key begins with `prefix`, in the order of the slots and not of the keys. After
        an error the iterator may be asked again: it goes on where it was."""
        return _Scan(self, Pages(self._core, prefix, limit, header_only, consistency))

    def cas(
        self,
        key: Text,
        value: Text,
        *,
        expected: Text | None = None,
        version: str | None = None,
        ttl: float | None = None,
    ) -> Written | None:
        """Stores a value if the present one is `expected`, or has this `version`; with neither, if there is
        none. Returns None if that does not hold. Needs a strong keyspace."""
        return self._do(self._core.cas(Put(key, value, ttl), expected, version))

    def incr(self, key: Text, by: int = 1) -> int:
        """Adds to the decimal integer that the value of a key is, none counting as zero, and returns the
        sum. Needs a strong keyspace."""
        return self._do(self._core.incr(key, by))

    def txn(
        self,
        *,
        compare: Sequence[Condition] = (),
        then: Sequence[Step] = (),
        otherwise: Sequence[Step] = (),
        atomic: bool = True,
    ) -> TxnResult:
        """Takes the steps of `then` if all conditions hold, and else those of `otherwise`, as one step that
        nobody sees half done. Needs a strong keyspace and, if that is sharded, keys of one slot: hash tags
        such as ``{user}:1`` see to that.

        A step can fail, such as an increment of a value that is no integer. The transaction is then rolled
        back, and :class:`InvalidRequest` names the step. With ``atomic=False`` its result is the error and
        the other steps are applied."""
        return self._do(self._core.txn(compare, then, otherwise, atomic))

    def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        cursor: str | None = None,
        after_version: str | None = None,
        initial_state: bool = False,
        header_only: bool = False,
    ) -> Watcher:
        """The changes of a key, of the keys with a `prefix`, or with neither of all keys. Needs a strong
        keyspace. The watch is established when this returns, and sees every later write.

        It begins now, after the `cursor` of an earlier watch, after `after_version`, or with a put for each
        current key (`initial_state`); a cursor overrides the other two. With `header_only` the events have
        no values. Raises :class:`kvorum.Compacted` if the history does not reach back far enough."""
        subscription = Subscription(
            self._core, key, prefix, cursor, after_version, initial_state, header_only
        )
        return Watcher(subscription, self._do, self._connect, self._watchers)

    def close(self) -> None:
        """Ends the watches and the connections."""
        for watcher in self._watchers.copy():
            watcher.close()
        for channel in self._take_channels():
            channel.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _do(self, steps: Steps[T], open_watch: Callable[[Send], Any] | None = None) -> T:
        """Carries out the steps of a request. A watch opens its streams itself."""
        outcome: Any = None
        with closing(steps):
            while True:
                try:
                    step = steps.send(outcome)
                except StopIteration as end:
                    result: T = end.value
                    return result
                if isinstance(step, Pause):
                    time.sleep(step.seconds)
                    outcome = None
                elif isinstance(step, Background):
                    self._start(step)
                    outcome = None
                elif open_watch and step.method is WATCH:
                    outcome = open_watch(step)
                else:
                    outcome = self._send(step)

    def _start(self, step: Background) -> None:
        """Begins a call that a daemon thread of gRPC completes. Closing its connection cancels it."""
        send = step.send

        def done(call: Any) -> None:
            step.apply(call.result() if call.code() is grpc.StatusCode.OK else send.method.answer())

        if (channel := self._background_channel(send.node)) is not None:
            # Another thread may have closed the connection by now.
            with suppress(ValueError, grpc.RpcError):
                call = stub(channel, send).future(send.request, timeout=send.timeout, metadata=send.metadata)
                call.add_done_callback(done)

    def _send(self, step: Send) -> Any:
        try:
            if not step.method.streams:
                return self._call(step)
            stream = self._call(step)
            answer = next(stream, step.method.answer())
            stream.cancel()
            return answer
        except grpc.RpcError as error:
            return failed(error)


class _Scan(Iterator[Item]):
    def __init__(self, client: Client, pages: Pages) -> None:
        self._client = client
        self._pages = pages

    def __next__(self) -> Item:
        item = self._client._do(self._pages.next())
        if item is None:
            raise StopIteration
        return item
