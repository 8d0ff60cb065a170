"""The stream of a watch, for asyncio."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any

import grpc
import grpc.aio

from kvorum.channels import begin, failed
from kvorum.errors import InvalidRequest
from kvorum.failures import Failed
from kvorum.steps import Send, Steps
from kvorum.subscription import ENDED, Subscription
from kvorum.types import Changes


class AsyncWatcher(AsyncIterator[Changes]):
    """:class:`kvorum.Watcher` for ``async for``. A wait that is cancelled or times out loses nothing."""

    def __init__(
        self,
        subscription: Subscription,
        run: Callable[[Steps[Changes], Callable[[Send], Awaitable[Any]]], Coroutine[Any, Any, Changes]],
        connect: Callable[[str], Any],
        registry: set[Any],
    ) -> None:
        self._subscription = subscription
        self._run = run
        self._connect = connect
        self._registry = registry
        self._closed = False
        self._channel: Any = None
        self._stream: Any = None
        # A task of its own, because gRPC cancels the call along with whoever reads it.
        self._next: asyncio.Task[Changes] | None = None

    async def __anext__(self) -> Changes:
        if self._closed:
            raise StopAsyncIteration
        task = self._next = self._next or asyncio.create_task(self._advance())
        await asyncio.wait([task])
        if self._next is not task and not self._closed:
            raise RuntimeError("two tasks iterate over one watcher")
        self._next = None
        if task.cancelled():
            raise StopAsyncIteration
        if task.exception():
            await self.close()
        return task.result()

    async def close(self) -> None:
        """Cancels the watch, and ends the iteration."""
        self._closed = True
        self._registry.discard(self)
        if self._next is not None:
            self._next.cancel()
            await asyncio.gather(self._next, return_exceptions=True)
        await self._disconnect()

    async def __aenter__(self) -> AsyncWatcher:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _start(self) -> AsyncWatcher:
        self._registry.add(self)
        opening = self._next = asyncio.create_task(self._run(self._subscription.open(), self._open))
        try:
            await asyncio.wait([opening])
            if opening.cancelled():
                raise InvalidRequest("INVALID", "the client is closed")
            opening.result()
        except BaseException:
            await self.close()
            raise
        return self

    async def _advance(self) -> Changes:
        return await self._run(self._subscription.advance(await self._receive()), self._open)

    async def _open(self, step: Send) -> Any:
        await self._disconnect()
        # A node limits the calls per connection, so watches would starve requests on a shared one.
        self._channel = self._connect(step.node)
        self._stream = begin(self._channel, step, None)
        try:
            return await asyncio.wait_for(self._receive(), step.timeout)
        except asyncio.TimeoutError:
            return Failed("DEADLINE_EXCEEDED", "no first response")

    async def _receive(self) -> Any:
        try:
            response = await self._stream.read()
        except grpc.RpcError as error:
            return failed(error)
        return ENDED if response is grpc.aio.EOF else response

    async def _disconnect(self) -> None:
        channel, self._channel = self._channel, None
        if channel is not None:
            await channel.close()
