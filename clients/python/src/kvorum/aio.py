"""The client for asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import closing
from typing import Any, ClassVar, TypeVar

import grpc
import grpc.aio

from kvorum.async_watcher import AsyncWatcher
from kvorum.channels import Configured, begin, failed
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

T = TypeVar("T")


class AsyncClient(Configured):
    """:class:`kvorum.Client` for asyncio: the same verbs, awaited. It belongs to one event loop."""

    _library: ClassVar[Any] = grpc.aio

    async def get(
        self, key: Text, *, min_version: str | None = None, consistency: str | None = None
    ) -> bytes | None:
        """See :meth:`kvorum.Client.get`."""
        return await self._do(self._core.get(key, min_version, consistency))

    async def item(
        self,
        key: Text,
        *,
        header_only: bool = False,
        min_version: str | None = None,
        consistency: str | None = None,
    ) -> Item | None:
        """See :meth:`kvorum.Client.item`."""
        return await self._do(self._core.item(key, header_only, min_version, consistency))

    async def put(
        self, key: Text, value: Text, *, ttl: float | None = None, consistency: str | None = None
    ) -> Written:
        """See :meth:`kvorum.Client.put`."""
        return await self._do(self._core.put(Put(key, value, ttl), consistency))

    async def delete(self, key: Text, *, consistency: str | None = None) -> Written:
        """See :meth:`kvorum.Client.delete`."""
        return await self._do(self._core.delete(key, consistency))

    async def batch(self, operations: Sequence[Operation]) -> list[Result]:
        """See :meth:`kvorum.Client.batch`."""
        return await self._do(self._core.batch(operations))

    def scan(
        self,
        prefix: Text = b"",
        *,
        limit: int | None = None,
        header_only: bool = False,
        consistency: str | None = None,
    ) -> AsyncIterator[Item]:
        """See :meth:`kvorum.Client.scan`; for ``async for``."""
        return _Scan(self, Pages(self._core, prefix, limit, header_only, consistency))

    async def cas(
        self,
        key: Text,
        value: Text,
        *,
        expected: Text | None = None,
        version: str | None = None,
        ttl: float | None = None,
    ) -> Written | None:
        """See :meth:`kvorum.Client.cas`."""
        return await self._do(self._core.cas(Put(key, value, ttl), expected, version))

    async def incr(self, key: Text, by: int = 1) -> int:
        """See :meth:`kvorum.Client.incr`."""
        return await self._do(self._core.incr(key, by))

    async def txn(
        self,
        *,
        compare: Sequence[Condition] = (),
        then: Sequence[Step] = (),
        otherwise: Sequence[Step] = (),
        atomic: bool = True,
    ) -> TxnResult:
        """See :meth:`kvorum.Client.txn`."""
        return await self._do(self._core.txn(compare, then, otherwise, atomic))

    async def watch(
        self,
        key: Text | None = None,
        *,
        prefix: Text | None = None,
        cursor: str | None = None,
        after_version: str | None = None,
        initial_state: bool = False,
        header_only: bool = False,
    ) -> AsyncWatcher:
        """See :meth:`kvorum.Client.watch`."""
        subscription = Subscription(
            self._core, key, prefix, cursor, after_version, initial_state, header_only
        )
        return await AsyncWatcher(subscription, self._do, self._connect, self._watchers)._start()

    async def close(self) -> None:
        """Ends the watches and the connections."""
        for watcher in self._watchers.copy():
            await watcher.close()
        channels, tasks = self._take_channels(), list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for channel in channels:
            await channel.close()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _do(self, steps: Steps[T], open_watch: Callable[[Send], Awaitable[Any]] | None = None) -> T:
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
                    await asyncio.sleep(step.seconds)
                    outcome = None
                elif isinstance(step, Background):
                    self._start(step)
                    outcome = None
                elif open_watch and step.method is WATCH:
                    outcome = await open_watch(step)
                else:
                    outcome = await self._send(step)

    def _start(self, step: Background) -> None:
        """Begins a call in a task that :meth:`close` cancels."""

        async def call(channel: Any) -> None:
            try:
                step.apply(await begin(channel, step.send, step.send.timeout))
            except grpc.RpcError:
                step.apply(step.send.method.answer())

        if (channel := self._background_channel(step.send.node)) is not None:
            task = asyncio.create_task(call(channel))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _send(self, step: Send) -> Any:
        try:
            if not step.method.streams:
                return await self._call(step)
            stream = self._call(step)
            answer = await anext(aiter(stream), step.method.answer())
            stream.cancel()
            return answer
        except grpc.RpcError as error:
            return failed(error)


class _Scan(AsyncIterator[Item]):
    def __init__(self, client: AsyncClient, pages: Pages) -> None:
        self._client = client
        self._pages = pages

    async def __anext__(self) -> Item:
        item = await self._client._do(self._pages.next())
        if item is None:
            raise StopAsyncIteration
        return item
