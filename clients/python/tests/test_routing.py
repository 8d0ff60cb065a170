"""Requests go to the leader of their key: by a script, and against real nodes."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, run, until
from test_core import LOST, World, failure

from kvorum import AsyncClient, Client, Delete, Get, Put
from kvorum.routing import slot_of
from kvorum.steps import LAYOUT, LIST_KEYSPACES, STATUS, Steps
from kvorum.v1 import admin_pb2
from kvorum.v1 import kv_pb2 as v1

IDS = {"a:1": 3, "b:1": 2, "c:1": 1}
METHODS = ("Put", "Get", "Txn", "Batch", "Delete")


def answer(world: World, leaders: tuple[int, ...] = (2,), default_read: str = "lease") -> None:
    """Answers the background calls: partitions of equal size have these leaders."""
    size = 16384 // max(len(leaders), 1)
    partitions = [
        admin_pb2.Partition(first_slot=at * size, last_slot=(at + 1) * size - 1, leader=leader)
        for at, leader in enumerate(leaders)
    ]
    keyspace = admin_pb2.Keyspace(name="default", read_consistency=default_read)
    for call in world.background:
        answers: dict[object, object] = {
            LAYOUT: admin_pb2.LayoutResponse(partitions=partitions),
            LIST_KEYSPACES: admin_pb2.ListKeyspacesResponse(keyspaces=[keyspace]),
            STATUS: admin_pb2.StatusResponse(node_id=IDS[call.send.node], serving=True),
        }
        call.apply(answers[call.send.method])
    world.background.clear()


def routed(leaders: tuple[int, ...] = (2,), default_read: str = "lease") -> World:
    """A client that has its routing table."""
    world = World(nodes=IDS)
    world.put()
    world.put()
    answer(world, leaders, default_read)
    return world


def asked(world: World, request: Callable[[], Steps[Any]]) -> set[str]:
    """Where three such requests go."""
    world.sent.clear()
    for _ in range(3):
        world.do(request())
    return {step.node for step in world.sent}


def asked_to_put(world: World, key: str = "k") -> set[str]:
    return asked(world, lambda: world.core.put(Put(key, "v"), None))


def test_slots_match_redis() -> None:
    slots = {b"foo": 12182, b"bar": 5061, b"": 0, b"123456789": 0x31C3, b"x{bar}{zap}": 5061}
    slots |= {b"foo{}{bar}": 8363, b"foo{{bar}}zap": 4015, b"foo{bar": 15278, b"}{": 12793}
    assert {key: slot_of(key) for key in slots} == slots


def test_a_key_goes_to_the_leader_of_its_partition() -> None:
    world = routed((1, 2, 3, 1))
    assert asked_to_put(world, "foo") == {"a:1"}
    assert asked_to_put(world, "{bar}foo") == {"b:1"}
    world.script = [v1.BatchResponse(results=[{"get": {}}, {"delete": {}}])] * 3
    assert asked(world, lambda: world.core.batch([Get("bar"), Delete("foo")])) == {"b:1"}
    world.script = [v1.TxnResponse(succeeded=True)] * 3
    assert asked(world, lambda: world.core.txn([], [], [Get("foo")])) == {"a:1"}


@pytest.mark.parametrize("leaders", [(), (0,), (0, 1), (1, 0), (7,)])
def test_without_a_table_a_leader_or_its_address_requests_go_round(leaders: tuple[int, ...]) -> None:
    assert asked_to_put(routed(leaders), "foo" if leaders == (1, 0) else "bar") == set(IDS)


@pytest.mark.parametrize(
    ("level", "nodes"), [("lease", {"b:1"}), ("safe", {"b:1"}), ("follower", {*IDS}), ("stale:500", {*IDS})]
)
def test_reads_that_any_replica_serves_go_round(level: str, nodes: set[str]) -> None:
    world = routed(default_read=level)
    assert asked(world, lambda: world.core.get("k", None, None)) == nodes
    assert asked_to_put(world) == {"b:1"}
    world = routed()
    assert asked(world, lambda: world.core.get("k", None, level)) == nodes


@pytest.mark.parametrize("failed", [LOST, failure("TIMEOUT", "unknown")])
def test_a_leader_that_failed_is_left_out_until_an_early_refresh(failed: object) -> None:
    world = routed()
    world.sent.clear()
    world.script = [failed]
    world.put()
    assert [step.node == "b:1" for step in world.sent] == [True, False]
    assert world.names[0] == world.names[1]
    assert asked_to_put(world) >= {"a:1", "c:1"}
    assert not world.background
    world.time += 1.1
    world.put()
    answer(world, (3,))
    assert asked_to_put(world) == {"a:1"}


def test_a_batch_whose_operations_fail_leaves_the_leader_out() -> None:
    world = routed()
    world.script = [v1.BatchResponse(results=[{"failure": {"code": "UNAVAILABLE", "executed": "no"}}])]
    world.do(world.core.batch([Get("k")]))
    assert asked_to_put(world) == set(IDS)


def test_a_table_is_refreshed_by_age_from_the_node_that_answered() -> None:
    world = routed()
    world.time += 4
    world.put()
    assert not world.background
    world.time += 1
    world.put()
    assert [call.send.node for call in world.background] == ["b:1"] * 3


def test_a_single_node_or_a_single_request_makes_no_extra_calls() -> None:
    alone, brief = World(), World(nodes=IDS)
    asked_to_put(alone)
    brief.put()
    assert alone.background == brief.background == []


def test_no_call_outlives_the_client_or_keeps_the_program_running(cluster: Cluster) -> None:
    async def tasks_after_close() -> int:
        async with AsyncClient(cluster.addresses, timeout=20) as client:
            await client.put("k", "v")
            await client.put("k", "v")
            assert len(asyncio.all_tasks()) > 1
        await asyncio.sleep(0)
        return len(asyncio.all_tasks())

    assert asyncio.run(tasks_after_close()) == 1
    program = f"import kvorum; c = kvorum.Client({cluster.addresses}, timeout=20); c.get('k'); c.get('k')"
    ended = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60, check=False)
    assert (ended.returncode, ended.stderr) == (0, b"")


def reaches_only_the_leader(cluster: Cluster, up: list[int], client: Client, keyspace: str, key: str) -> bool:
    """Makes one request of each method; all must succeed."""
    before = {node: cluster.calls(node, *METHODS) for node in up}
    client.put(key, "1")
    assert client.get(key) == b"1"
    assert client.incr(key) == 2
    client.batch([Put(f"{{{key}}}:tagged", "v")])
    client.delete(key)
    nodes = [node for node in up if cluster.calls(node, *METHODS) > before[node]]
    return nodes == [cluster.leader_of(key, keyspace, at=nodes[0])]


def test_requests_go_to_the_leader_and_follow_it_when_it_is_killed(
    tmp_path: Path, connect: Callable[..., Client]
) -> None:
    with Cluster(tmp_path, nodes=3) as cluster:
        run("keyspace", "create", "sharded", "--partitions", "16", "--endpoint", cluster.address(1))
        patient = {"timeout": 20, "retries_per_ten": 10}
        clients = {
            "default": connect(cluster.address(2), **patient),
            "sharded": connect(cluster.addresses[::-1], keyspace="sharded", discover=False, **patient),
        }
        up = [1, 2, 3]

        def await_routed() -> None:
            for keyspace, client in clients.items():
                for key in "abcdef":
                    question = partial(reaches_only_the_leader, cluster, up, client, keyspace, key)
                    until(f"only the leader of {key} in {keyspace} is asked", question)

        await_routed()
        victim = cluster.leader_of("a", "default", at=1)
        assert victim
        cluster.kill(victim)
        up.remove(victim)
        await_routed()
