"""What tests share: a cluster, and both clients behind one face."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, cast

import pytest
from cluster import Cluster

from kvorum import AsyncClient, AsyncWatcher, Changes, Client


class Awaited:
    """An :class:`AsyncClient` that is used like a :class:`Client`, so that one test is for both."""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self._loop = asyncio.new_event_loop()
        self._client = AsyncClient(*arguments, **options)

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._client, name)
        if not callable(method):
            return method

        def call(*arguments: Any, **options: Any) -> Any:
            result = method(*arguments, **options)
            if name == "scan":
                return self._each(result)
            result = self._loop.run_until_complete(result)
            return AwaitedWatcher(result, self._loop) if name == "watch" else result

        return call

    def _each(self, items: AsyncIterator[Any]) -> Iterator[Any]:
        while (item := self._loop.run_until_complete(anext(items, None))) is not None:
            yield item

    def end(self) -> None:
        """Closes the client and its loop."""
        self._loop.run_until_complete(self._client.close())
        self._loop.close()


class AwaitedWatcher(Iterator[Changes]):
    """An :class:`AsyncWatcher` that is used like a :class:`Watcher`."""

    def __init__(self, watcher: AsyncWatcher, loop: asyncio.AbstractEventLoop) -> None:
        self._watcher = watcher
        self._loop = loop

    def __next__(self) -> Changes:
        changes = self._loop.run_until_complete(anext(self._watcher, None))
        if changes is None:
            raise StopIteration
        return changes


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes that ask nobody who they are."""
    with Cluster(tmp_path_factory.mktemp("cluster"), nodes=3) as cluster:
        yield cluster


@pytest.fixture(params=["sync", "async"])
def connect(request: pytest.FixtureRequest) -> Iterator[Callable[..., Client]]:
    """Makes clients of either kind, and closes them."""
    made: list[Client | Awaited] = []

    def connect(*arguments: Any, **options: Any) -> Client:
        kind = Client if request.param == "sync" else Awaited
        made.append(kind(*arguments, **options))
        return cast(Client, made[-1])

    yield connect
    for client in made:
        client.end() if isinstance(client, Awaited) else client.close()


@pytest.fixture
def client(cluster: Cluster, connect: Callable[..., Client]) -> Client:
    """A client that was told of one node."""
    return connect(cluster.address(1))
