"""The stream of a watch, for the client that blocks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from threading import Lock, Timer
from typing import Any

import grpc

from kvorum.channels import begin, failed
from kvorum.errors import InvalidRequest, KvorumError
from kvorum.steps import Send, Steps
from kvorum.subscription import ENDED, Subscription
from kvorum.types import Changes


class Watcher(Iterator[Changes]):
    """The responses of :meth:`kvorum.Client.watch`. It resumes on any node, without a gap or a duplicate.

    One thread iterates; any may close it. An error ends it.
    """

    def __init__(
        self,
        subscription: Subscription,
        run: Callable[[Steps[Changes], Callable[[Send], Any]], Changes],
        connect: Callable[[str], Any],
        registry: set[Any],
    ) -> None:
        self._subscription = subscription
        self._run = run
        self._connect = connect
        self._registry = registry
        self._lock = Lock()
        self._closed = False
        self._channel: Any = None
        self._stream: Any = None
        registry.add(self)
        try:
            self._first: Changes | None = run(subscription.open(), self._open)
        except BaseException:
            self.close()
            raise

    def __next__(self) -> Changes:
        if self._closed:
            raise StopIteration
        first, self._first = self._first, None
        try:
            return first or self._run(self._subscription.advance(self._receive()), self._open)
        except KvorumError:
            if self._closed:
                raise StopIteration from None
            self.close()
            raise

    def close(self) -> None:
        """Cancels the watch, and ends the iteration."""
        with self._lock:
            self._closed = True
            self._disconnect()
        self._registry.discard(self)

    def __enter__(self) -> Watcher:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _open(self, step: Send) -> Any:
        with self._lock:
            if self._closed:
                raise InvalidRequest("INVALID", "the watch is closed")
            self._disconnect()
            # A node limits the calls per connection, so watches would starve requests on a shared one.
            self._channel = self._connect(step.node)
            self._stream = begin(self._channel, step, None)
        timer = Timer(step.timeout, self._stream.cancel)
        timer.start()
        try:
            return self._receive()
        finally:
            timer.cancel()

    def _receive(self) -> Any:
        try:
            return next(self._stream, ENDED)
        except grpc.RpcError as error:
            return failed(error)

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None
