"""Nodes that die or hang while clients go on."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable

import pytest
from cluster import Cluster, until

from kvorum import AsyncClient, Client, OutcomeUnknown, Unavailable

Connect = Callable[..., Client]


def test_a_client_learns_the_other_nodes_and_outlives_the_one_it_was_told_of(
    cluster: Cluster, connect: Connect
) -> None:
    client = connect(cluster.address(1), timeout=10)
    assert client.nodes == [cluster.address(1)]
    client.put("survivor", "0")
    assert sorted(client.nodes) == sorted(cluster.addresses)
    cluster.kill(1)
    try:
        for number in range(20):
            client.put("survivor", str(number))
            assert client.get("survivor") == str(number).encode()
    finally:
        cluster.start(1)
        cluster.await_serving(1)


def test_a_node_that_is_not_there_has_executed_nothing(cluster: Cluster, connect: Connect) -> None:
    nobody = f"127.0.0.1:{cluster.spare_port}"
    alone = connect(nobody, timeout=0.5, discover=False)
    with pytest.raises(Unavailable) as refused:
        alone.put("k", "v")
    assert (refused.value.code, refused.value.executed) == ("UNREACHABLE", "no")
    # So even writes that nobody would know again go on to the next node.
    client = connect([nobody, cluster.address(2)], keyspace="eventual", discover=False)
    for _ in range(4):
        client.put("k", "v")


def test_a_write_to_a_frozen_node_is_unknown_where_it_has_no_name(cluster: Cluster, connect: Connect) -> None:
    client = connect(cluster.address(3), keyspace="eventual", timeout=0.5, discover=False)
    client.put("frozen", "before")
    cluster.freeze(3)
    try:
        began = time.monotonic()
        with pytest.raises(OutcomeUnknown) as unknown:
            client.put("frozen", "after")
        assert (unknown.value.executed, unknown.value.code) == ("unknown", "TIMEOUT")
        assert time.monotonic() - began < 1.5
        with pytest.raises(Unavailable) as late:
            client.get("frozen")
        assert late.value.executed == "no"
    finally:
        cluster.thaw(3)
    until("it answers again", lambda: client.get("frozen") is not None)


def test_a_write_that_a_frozen_node_took_is_done_once_by_the_others(
    cluster: Cluster, connect: Connect
) -> None:
    client = connect(cluster.addresses, timeout=8)
    for _ in cluster.addresses:
        client.put("once", "0")
    # A node that has just restarted learns the leaders with its next status.
    until("node 1 knows the leader", lambda: cluster.leader_of("once", "default", at=1) is not None)
    leader = cluster.leader_of("once", "default", at=1)
    assert leader
    cluster.freeze(leader)
    try:
        # The first one goes to the frozen node, and under its name to another one then.
        sums = [client.incr("once") for _ in range(4)]
    finally:
        cluster.thaw(leader)
    assert sums == [1, 2, 3, 4]
    # The node that was frozen goes on with what it had been sent.
    late = connect(cluster.address(leader), timeout=10, discover=False)
    assert late.incr("once") == 5
    assert client.get("once") == b"5"


def test_threads_share_a_client(cluster: Cluster) -> None:
    with Client(cluster.addresses) as client:
        client.put("threads", "0")

        def count() -> None:
            for _ in range(25):
                client.incr("threads")

        threads = [threading.Thread(target=count) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert client.get("threads") == b"200"


def test_tasks_share_a_client(cluster: Cluster) -> None:
    async def count() -> bytes | None:
        async with AsyncClient(cluster.addresses) as client:
            await client.put("tasks", "0")
            await asyncio.gather(*(client.incr("tasks") for _ in range(200)))
            return await client.get("tasks")

    assert asyncio.run(count()) == b"200"
