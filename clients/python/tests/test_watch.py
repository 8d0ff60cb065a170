"""Watches against real nodes, and against scripts for what nodes do only rarely."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from cluster import Cluster
from test_core import LOST, World, failure

from kvorum import AsyncClient, Changes, Client, Compacted, Event, InvalidRequest, Put, Unavailable
from kvorum.subscription import Subscription
from kvorum.v1 import kv_pb2 as v1

Connect = Callable[..., Client]


def take(watcher: Iterator[Changes], count: int) -> tuple[list[Event], str | None]:
    """At least so many events, and the cursor after them."""
    events: list[Event] = []
    for changes in watcher:
        events += changes.events
        if len(events) >= count:
            return events, changes.cursor
    raise AssertionError("the watch has ended")


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """A prefix that no other test uses, whose keys share a partition."""
    return f"{{{request.node.name}}}"


def test_a_watch_sees_puts_deletes_and_expiries_of_its_key(client: Client, name: str) -> None:
    watcher = client.watch(name)
    client.put(f"{name}:other", "v")
    written = client.put(name, "")
    client.delete(name)
    client.put(name, b"\xff", ttl=0.05)
    events, _ = take(watcher, 4)
    assert events[0] == Event("put", name.encode(), written.version, b"", "string")
    assert [(event.kind, event.value) for event in events[1:]] == [
        ("delete", None),
        ("put", b"\xff"),
        ("expire", None),
    ]
    assert events[2].expires_at


def test_a_watch_begins_at_a_cursor_a_version_or_the_current_state(client: Client, name: str) -> None:
    watcher = client.watch(prefix=name)
    version = client.put(f"{name}a", "1").version
    _, cursor = take(watcher, 1)
    client.txn(then=[Put(f"{name}b", "2"), Put(f"{name}c", "3")])
    for resumed in client.watch(prefix=name, cursor=cursor), client.watch(prefix=name, after_version=version):
        assert [event.value for event in take(resumed, 1)[0]] == [b"2", b"3"]
    state: dict[bytes, bytes | None] = {}
    for changes in client.watch(prefix=name, initial_state=True, header_only=True):
        state |= {event.key[-1:]: event.value for event in changes.events}
        if changes.cursor:
            break
    assert state == {b"a": None, b"b": None, b"c": None}


def test_a_wrong_watch_is_refused_when_it_is_opened(cluster: Cluster, connect: Connect) -> None:
    client = connect(cluster.addresses)
    wrong: list[dict[str, Any]] = [{"key": ""}, {"key": "a", "prefix": "a"}, {"cursor": "nonsense"}]
    for arguments in wrong:
        with pytest.raises(InvalidRequest, match="INVALID"):
            client.watch(**arguments)
    with pytest.raises(InvalidRequest, match="NOTSTRONG"):
        connect(cluster.addresses, keyspace="eventual").watch()
    with pytest.raises(Unavailable, match="UNREACHABLE"):
        connect(f"127.0.0.1:{cluster.spare_port}", timeout=0.5).watch()


def test_watches_outlive_a_killed_node_without_gap_or_duplicate(
    cluster: Cluster, connect: Connect, name: str
) -> None:
    # Opened at node 1, which tells the client of the others.
    watcher = connect(cluster.address(1), timeout=10).watch(name)
    writer = connect(cluster.addresses[1:], timeout=20, discover=False)
    for _ in range(10):
        writer.incr(name)
    before, _ = take(watcher, 5)
    cluster.kill(1)
    try:
        for _ in range(10):
            writer.incr(name)
        after, _ = take(watcher, 20 - len(before))
    finally:
        cluster.start(1)
        cluster.await_serving(1)
    assert [event.value for event in before + after] == [b"%d" % number for number in range(1, 21)]


def test_closing_ends_an_iteration_in_another_thread(cluster: Cluster, name: str) -> None:
    with Client(cluster.addresses) as client:
        watcher = client.watch(name)
        next(watcher)
        thread = threading.Thread(target=list, args=[watcher], daemon=True)
        thread.start()
    thread.join(10)
    assert not thread.is_alive()


def test_a_timeout_loses_nothing_and_closing_ends_another_task(cluster: Cluster, name: str) -> None:
    async def scenario() -> None:
        async with AsyncClient(cluster.addresses) as client:
            watcher = await client.watch(name)
            await anext(watcher)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(watcher), 0.05)
            await client.put(name, "v")
            assert [event.value for event in (await anext(watcher)).events] == [b"v"]
            waiting = asyncio.ensure_future(anext(watcher, None))
            await client.get(name)
        assert await asyncio.wait_for(waiting, 10) is None

    asyncio.run(scenario())


def test_a_large_response_arrives_and_compaction_ends_the_watch(connect: Connect) -> None:
    value = bytes(20 << 20)

    def watch(_: bytes, context: grpc.ServicerContext) -> Iterator[bytes]:
        events = [v1.Event(kind=v1.Event.KIND_PUT, key=b"k", value=value)]
        events.append(v1.Event(kind=v1.Event.KIND_FLUSH, first_slot=4, last_slot=7))
        yield v1.WatchResponse(events=events, cursor="c").SerializeToString()
        context.set_trailing_metadata((("kvorum-code", "COMPACTED"), ("kvorum-executed", "no")))
        context.abort(grpc.StatusCode.OUT_OF_RANGE, "too old")

    methods: dict[str, Any] = {"Watch": grpc.unary_stream_rpc_method_handler(watch)}
    server = grpc.server(
        ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("kvorum.v1.Kv", methods)]
    )
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        watcher = connect(f"127.0.0.1:{port}", timeout=10, discover=False).watch()
        put, flush = next(watcher).events
        assert put.value == value
        assert (flush.kind, flush.slots) == ("flush", range(4, 8))
        with pytest.raises(Compacted):
            next(watcher)
        assert list(watcher) == []
    finally:
        server.stop(None).wait()


def subscribe(world: World, initial_state: bool) -> Subscription:
    subscription = Subscription(world.core, None, None, None, None, initial_state, False)
    world.do(subscription.open())
    return subscription


def test_a_watch_reconnects_beyond_timeout_and_budget_with_its_last_cursor() -> None:
    outage = [LOST, failure("NOTLEADER", "no")] * 50
    world = World(v1.WatchResponse(cursor="1"), *outage, v1.WatchResponse(cursor="3"), retries_per_ten=0)
    subscription = subscribe(world, False)
    world.do(subscription.advance(v1.WatchResponse(cursor="2")))
    assert world.do(subscription.advance(LOST)).cursor == "3"
    assert [step.request for step in world.sent[1:]] == [
        v1.WatchRequest(keyspace="default", cursor="2")
    ] * 101


def test_an_initial_state_restarts_only_before_its_first_event() -> None:
    world = World()
    subscription = subscribe(world, True)
    assert world.do(subscription.advance(LOST)) == Changes([], None)
    world.do(subscription.advance(v1.WatchResponse(events=[v1.Event(kind=v1.Event.KIND_PUT)])))
    with pytest.raises(Unavailable):
        world.do(subscription.advance(LOST))
    assert len(world.sent) == 2
