"""The core without a network: scripts of what nodes answer."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, TypeVar

import pytest

from kvorum import Delete, Get, InvalidRequest, Item, KvorumError, OutcomeUnknown, Put, Unavailable, Written
from kvorum.core import Core
from kvorum.failures import Failed
from kvorum.nodes import Nodes
from kvorum.options import Options
from kvorum.pages import Pages
from kvorum.retry import Budget, pause
from kvorum.steps import BATCH, LIST_NODES, STATUS, Background, Pause, Send, Steps
from kvorum.v1 import admin_pb2
from kvorum.v1 import kv_pb2 as v1

T = TypeVar("T")


def failure(code: str, executed: str) -> Failed:
    return Failed("UNKNOWN", "text", {"kvorum-code": code, "kvorum-executed": executed})


LOST = Failed("UNAVAILABLE", "connection reset")
NOT_STRONG = failure("NOTSTRONG", "no")


class World:
    """A client whose nodes answer by a script, and well when that is over."""

    def __init__(self, *script: object, nodes: Iterable[str] = ("a:1",), **options: Any) -> None:
        self.script = list(script)
        self.sent: list[Send] = []
        self.background: list[Background] = []
        self.time = 100.0
        given = {"discover": False, **options}
        self.core = Core(Options(tuple(nodes), **given), now=lambda: self.time, chance=lambda: 0.5)

    def do(self, steps: Steps[T]) -> T:
        """Carries out a request."""
        outcome: Any = None
        while True:
            try:
                step = steps.send(outcome)
            except StopIteration as end:
                result: T = end.value
                return result
            if isinstance(step, Pause):
                self.time += step.seconds
                outcome = None
            elif isinstance(step, Background):
                self.background.append(step)
                outcome = None
            else:
                # The next attempt has the same message with another time.
                sent = type(step.request).FromString(step.request.SerializeToString())
                self.sent.append(replace(step, request=sent))
                outcome = self.script.pop(0) if self.script else step.method.answer()
                if isinstance(outcome, Failed) and outcome.status == "DEADLINE_EXCEEDED":
                    self.time += step.timeout

    def put(self) -> Written:
        return self.do(self.core.put(Put("k", "v"), None))

    def get(self) -> bytes | None:
        return self.do(self.core.get("k", None, None))

    @property
    def names(self) -> list[str | None]:
        """The idempotency key of each request."""
        return [dict(step.metadata).get("idempotency-key") for step in self.sent]


def error_of(request: Callable[[], object]) -> KvorumError:
    with pytest.raises(KvorumError) as raised:
        request()
    return raised.value


def test_a_node_that_ignores_atomic_is_not_taken_for_success() -> None:
    failed = v1.OperationResult(failure=v1.Failure(code="INVALID", executed="no"))
    world = World(v1.TxnResponse(succeeded=True, results=[failed]))
    with pytest.raises(OutcomeUnknown, match="too old to roll back"):
        world.do(world.core.txn([], [Put("k", "v")], [], atomic=True))


def test_what_was_not_executed_is_repeated() -> None:
    world = World(failure("UNAVAILABLE", "no"), failure("OVERLOAD", "no"))
    world.put()
    assert len(world.sent) == 3


def test_what_is_wrong_is_not_repeated() -> None:
    world = World(failure("NOKEYSPACE", "no"))
    assert isinstance(error_of(world.get), InvalidRequest)
    assert len(world.sent) == 1


@pytest.mark.parametrize("unknown", [failure("TIMEOUT", "unknown"), LOST])
def test_an_unknown_write_without_a_name_is_never_repeated(unknown: Failed) -> None:
    world = World(NOT_STRONG, unknown)
    error = error_of(world.put)
    assert (type(error), error.executed) == (OutcomeUnknown, "unknown")
    # Once with a name, which was refused, and once without; and from now on the client knows.
    world.put()
    assert world.names[0] is not None
    assert world.names[1:] == [None, None]


def test_an_unknown_write_is_repeated_under_its_name_and_the_next_has_another() -> None:
    world = World(failure("TIMEOUT", "unknown"), LOST, failure("UNAVAILABLE", "no"))
    world.put()
    world.put()
    assert len(world.sent) == 5
    assert len(set(world.names[:4])) == 1
    first, last = str(world.names[0]), str(world.names[4])
    # The same session, and its next number.
    assert (first.split(";")[0], first[-6:], last[-6:]) == (last.split(";")[0], " seq=0", " seq=1")


def test_a_write_in_doubt_stays_in_doubt_when_its_repetition_is_refused() -> None:
    world = World(failure("COORDINATORLOST", "unknown"), *[failure("UNAVAILABLE", "no")] * 100)
    error = error_of(world.put)
    assert (error.code, error.executed) == ("COORDINATORLOST", "unknown")
    assert len(world.sent) > 1
    assert error_of(World(failure("SESSIONLOST", "unknown")).put).code == "SESSIONLOST"


def test_a_read_that_failed_has_executed_nothing_and_is_repeated() -> None:
    world = World(LOST, failure("TIMEOUT", "no"))
    assert world.get() is None
    assert len(world.sent) == 3


def test_a_batch_of_which_an_eventual_keyspace_refuses_the_names_is_sent_without() -> None:
    refused = v1.BatchResponse(results=[{"failure": {"code": "NOTSTRONG", "executed": "no"}}])
    answer = v1.BatchResponse(results=[{"put": {"version": "1"}}])
    world = World(refused, answer, answer)
    for _ in range(2):
        assert world.do(world.core.batch([Put("k", "v")])) == [Written("1", 0, False)]
    assert [name is None for name in world.names] == [False, True, True]


def test_answers_that_do_not_fit_are_errors() -> None:
    wrong = v1.BatchResponse(results=[{"get": {"found": True}}, {"put": {"version": "1"}}])
    world = World(wrong, v1.BatchResponse())
    results = world.do(world.core.batch([Delete("k"), Get("k")]))
    assert [type(result) for result in results] == [OutcomeUnknown, Unavailable]
    assert error_of(lambda: world.do(world.core.batch([Delete("k")]))).executed == "unknown"


def test_the_budget_limits_repetitions() -> None:
    world = World(*[failure("OVERLOAD", "no")] * 100, retries_per_ten=0)
    assert error_of(world.put).executed == "no"
    assert world.names == [None]
    budget = Budget(2)
    assert sum(budget.spend() for _ in range(20)) == 10
    for _ in range(4):
        budget.earn()
    assert not budget.spend()
    budget.earn()
    assert budget.spend()
    assert not budget.spend()


def test_pauses_grow_up_to_a_limit_and_are_jittered() -> None:
    assert [pause(0, 1), pause(3, 1), pause(60, 1), pause(60, 0)] == [0.01, 0.08, 0.64, 0]


def test_a_request_ends_with_its_time_and_leaves_some_for_other_nodes() -> None:
    silence = Failed("DEADLINE_EXCEEDED", "late")
    world = World(*[silence] * 100, nodes=["a:1", "b:1"], timeout=2)
    assert error_of(world.get).code == "TIMEOUT"
    assert world.time - 100 < 2.5
    first, second = world.sent[:2]
    assert first.node != second.node
    assert (first.timeout, first.request.timeout_ms) == (1.25, 1000)  # type: ignore[attr-defined]
    # Nobody else would be asked again for a write without a name: its node has all the time.
    world = World(nodes=["a:1", "b:1"], timeout=2, retries_per_ten=0)
    world.put()
    assert world.sent[0].timeout == 2.25


def test_requests_go_round_and_leave_out_a_node_that_failed_for_longer_each_time() -> None:
    nodes = Nodes(["a", "b", "c"], discover=True, first=0)
    assert [nodes.choose(0) for _ in range(4)] == ["a", "b", "c", "a"]
    nodes.note("b", True, 0)
    assert "b" not in {nodes.choose(0.9) for _ in range(6)}
    assert "b" in {nodes.choose(1) for _ in range(3)}
    nodes.note("b", True, 1)
    assert "b" not in {nodes.choose(2.9) for _ in range(6)}
    for node in "ac":
        nodes.note(node, True, 2.9)
    assert nodes.choose(2.9) == "b"
    nodes.note("b", False, 3)
    assert nodes.choose(3) == "b"


def test_a_client_learns_the_nodes_and_asks_again_now_and_then() -> None:
    named = admin_pb2.ListNodesResponse(
        nodes=[{"host": "b", "grpc_port": 1}, {"host": "::1", "grpc_port": 2}, {"host": "c"}]
    )
    world = World(v1.GetResponse(), named, discover=True)
    world.get()
    assert world.core.attempts.nodes.addresses == ["a:1", "b:1", "[::1]:2"]
    world.get()
    assert [step.method for step in world.sent].count(LIST_NODES) == 1
    world.time += 60
    world.script = [v1.GetResponse(), LOST]
    world.get()
    assert [step.method for step in world.sent].count(LIST_NODES) == 2
    assert len(world.core.attempts.nodes.addresses) == 3


def listed(**regions: str) -> admin_pb2.ListNodesResponse:
    """Nodes by host, numbered from one, and a gateway in `eu` with the id 100."""
    nodes = [
        admin_pb2.Node(id=number, host=host, grpc_port=1, region=region)
        for number, (host, region) in enumerate(regions.items(), 1)
    ]
    return admin_pb2.ListNodesResponse(nodes=nodes, gateways=[{"id": 100, "region": "eu"}])


@pytest.mark.parametrize(
    ("nodes", "status", "discovered"),
    [
        (listed(a="eu", b="us", c="us"), admin_pb2.StatusResponse(node_id=2), ["b:1", "c:1"]),
        (listed(a="eu", b=""), admin_pb2.StatusResponse(node_id=2), ["b:1"]),
        (listed(a="eu", b="us"), admin_pb2.StatusResponse(node_id=100), ["a:1"]),
        (listed(a="us", b="us"), admin_pb2.StatusResponse(node_id=100), []),
        (listed(a="eu", b=""), admin_pb2.StatusResponse(node_id=7), []),
        (listed(a="eu", b="us"), LOST, []),
    ],
)
def test_discovery_stays_in_the_region_behind_the_given_address(
    nodes: object, status: object, discovered: list[str]
) -> None:
    world = World(v1.GetResponse(), nodes, status, nodes=["balancer:1"], discover=True)
    world.get()
    assert world.core.attempts.nodes.addresses == ["balancer:1", *discovered]


def test_a_node_that_changes_its_region_does_not_take_the_client_along() -> None:
    first = admin_pb2.StatusResponse(node_id=1)
    world = World(v1.GetResponse(), listed(a="eu", b="eu", c="us"), first, discover=True)
    world.get()
    world.time += 60
    world.script = [v1.GetResponse(), listed(a="eu", b="us", c="us")]
    world.get()
    assert (world.sent[-1].node, world.sent[-1].method) == ("b:1", LIST_NODES)
    assert [step.method for step in world.sent].count(STATUS) == 1
    assert world.core.attempts.nodes.addresses == ["a:1"]


def test_a_scan_goes_on_behind_the_last_page_after_an_error() -> None:
    def page(*keys: bytes, cursor: str) -> v1.ScanResponse:
        return v1.ScanResponse(items=[{"key": key} for key in keys], cursor=cursor)

    world = World(page(b"1", b"2", cursor="x"), failure("INVALID", "no"), LOST, page(b"3", cursor=""))
    pages = Pages(world.core, "", None, False, None)

    def following() -> Item | None:
        return world.do(pages.next())

    assert [item.key for item in (following(), following()) if item] == [b"1", b"2"]
    assert error_of(following).code == "INVALID"
    third = following()
    assert third is not None
    assert (third.key, following()) == (b"3", None)
    assert world.sent[-1].request.cursor == "x"  # type: ignore[attr-defined]


def test_scan_continues_after_empty_page() -> None:
    world = World(v1.ScanResponse(cursor="x"), v1.ScanResponse(items=[{"key": b"1"}]))
    pages = Pages(world.core, "", None, False, None)
    first = world.do(pages.next())
    assert first is not None
    assert (first.key, world.do(pages.next())) == (b"1", None)


def test_a_token_is_shown_with_every_request() -> None:
    tokens = iter(["one\n", "two"])
    world = World(LOST, token=lambda: next(tokens))
    world.get()
    assert [dict(step.metadata)["authorization"] for step in world.sent] == ["Bearer one", "Bearer two"]


@pytest.mark.parametrize(
    "wrong", [{"nodes": []}, {"nodes": ["db1"]}, {"nodes": ["http://db1:1"]}, {"timeout": 601}]
)
def test_options_that_make_no_sense_are_refused(wrong: dict[str, Any]) -> None:
    assert isinstance(error_of(lambda: World(**wrong)), InvalidRequest)


def test_a_batch_tells_each_operation_its_time() -> None:
    world = World(timeout=3)
    error_of(lambda: world.do(world.core.batch([Get("a"), Put("b", "v")])))
    (sent,) = world.sent
    assert sent.method is BATCH
    assert isinstance(sent.request, v1.BatchRequest)
    get, put = sent.request.operations
    assert (get.get.timeout_ms, put.put.timeout_ms) == (3000, 3000)


def test_a_stale_read_says_how_old_its_answer_may_be_and_a_write_nothing_of_it() -> None:
    world = World(consistency="stale:250")
    world.get()
    world.put()
    get, put = (step.request for step in world.sent)
    assert isinstance(get, v1.GetRequest)
    assert isinstance(put, v1.PutRequest)
    assert (get.consistency, get.max_stale_ms) == (v1.CONSISTENCY_STALE, 250)
    assert put.consistency == v1.CONSISTENCY_UNSPECIFIED
