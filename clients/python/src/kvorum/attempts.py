"""The one place where requests are sent, and repeated.

**Invariant:** a request is repeated only when the attempt before is known not to have been executed,
when it reads, or when it is a write under a name by which the keyspace knows it again. Strong keyspaces
do: the client gives every write a name of its own. In an eventual keyspace a write whose outcome is
unknown is never repeated; the caller gets :class:`kvorum.OutcomeUnknown` and decides.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from kvorum.errors import KvorumError, Unavailable
from kvorum.failures import (
    NOT_STRONG,
    Effect,
    Failed,
    blames_node,
    error_of_call,
    is_transient,
    is_worth_repeating,
)
from kvorum.names import Names
from kvorum.nodes import Nodes
from kvorum.options import Options
from kvorum.retry import Budget, pause
from kvorum.routing import Router, route_of
from kvorum.steps import LIST_NODES, STATUS, Answer, Metadata, Method, Pause, Send, Steps
from kvorum.v1 import admin_pb2
from kvorum.v1 import kv_pb2 as v1

_PATIENCE_S = 0.25
"""How much longer than the node the client waits, so that the node's own, more telling answer to a
deadline that passed arrives. Also how long it may take to tell who else is there."""
_MAX_NODE_TIMEOUT_S = 30.0
"""The longest timeout that a node takes. It extends that while a request makes progress."""

Request = (
    v1.GetRequest
    | v1.PutRequest
    | v1.DeleteRequest
    | v1.BatchRequest
    | v1.TxnRequest
    | v1.ScanRequest
    | v1.WatchRequest
)


class Attempts:
    """Sends requests, and knows what it takes to do that well."""

    def __init__(self, options: Options, now: Callable[[], float], chance: Callable[[], float]) -> None:
        self._options = options
        self._now = now
        self._chance = chance
        # Many clients that live briefly do not all begin with the same node.
        self.nodes = Nodes(options.nodes, options.discover, first=int(chance() * 1000))
        # The region behind each given address, as far as it is known.
        self._regions: dict[str, str | None] = {}
        self._router = Router(options.keyspace, self.nodes)
        self.names = Names()
        self._budget = Budget(options.retries_per_ten)

    def run(self, method: Method[Answer], request: Request, effect: Effect) -> Steps[Answer]:
        """Sends a request until it succeeds, its time or the budget is over, or repeating it would be
        wrong or useless. A write has the same name in all its attempts. The first one goes to the leader,
        if that is known."""
        deadline = self._now() + self._options.timeout
        self._budget.earn()
        # What is never repeated needs no name.
        wants_name = effect is Effect.WRITES and self._options.retries_per_ten > 0
        doubt: KvorumError | None = None
        route = route_of(request)
        leader = self._router.leader(route, self._now()) if route else None
        with self.names.lend(wants_name) as lent:
            name = lent
            for repetition in count():
                left = deadline - self._now()
                avoid = leader if repetition == 1 else None
                node = leader if leader and repetition == 0 else self.nodes.choose_other(avoid, self._now())
                answer = yield from self._attempt(
                    node, method, request, effect, left, name, route is not None
                )
                if not isinstance(answer, KvorumError):
                    return answer
                if name is not None and answer.code == NOT_STRONG:
                    self.names.are_refused = True
                    name = None
                    continue
                wait = pause(repetition, self._chance())
                in_time = self._now() + wait < deadline
                worth = is_worth_repeating(answer, named=name is not None)
                if not (worth and in_time and self._budget.spend()):
                    # That the last attempt was not executed says nothing of one before it.
                    raise doubt if doubt and isinstance(answer, Unavailable) else answer
                if answer.executed == "unknown":
                    doubt = answer
                yield Pause(wait)
        raise AssertionError("counting never ends")

    def read_after_backoff(
        self, method: Method[Answer], request: Request, failures: int
    ) -> Steps[Answer | KvorumError]:
        """One attempt of a read, outside the retry budget."""
        yield Pause(pause(failures, self._chance()))
        node = self.nodes.choose(self._now())
        return (yield from self._attempt(node, method, request, Effect.READS, self._options.timeout, None))

    def _attempt(
        self,
        node: str,
        method: Method[Answer],
        request: Request,
        effect: Effect,
        left: float,
        name: str | None,
        has_route: bool = False,
    ) -> Steps[Answer | KvorumError]:
        # What may be asked again elsewhere does not leave all the time to a node that hangs.
        repeatable = effect is Effect.READS or name is not None
        limit = left / 2 if repeatable and len(self.nodes.addresses) > 1 else left
        _set_timeout(request, limit)
        authorization = self._authorization()
        named = authorization if name is None else (*authorization, ("idempotency-key", name))
        answer = yield Send(node, method, request, limit + _PATIENCE_S, named)
        if isinstance(answer, Failed):
            self.nodes.note(node, blames_node(answer), self._now())
            error = error_of_call(answer, effect, node)
            if is_transient(error.code):
                self._router.note_failure(node)
            return error
        self.nodes.note(node, False, self._now())
        if self.nodes.want_learning(self._now()):
            yield from self._learn(node, authorization)
        if has_route:
            # The call of a batch succeeds even where all its operations fail.
            results = answer.results if isinstance(answer, v1.BatchResponse) else ()
            if any(is_transient(result.failure.code) for result in results):
                self._router.note_failure(node)
            else:
                yield from self._router.refresh(node, authorization, self._now())
        found: Answer = answer
        return found

    def _learn(self, node: str, authorization: Metadata) -> Steps[None]:
        """Asks a node that has just answered who else is there. Without an answer nothing is lost.

        Only the regions of the given addresses are used: a local level refers to the region of the node that
        receives the request, and so does a keyspace's default level, which the client does not know.
        """
        request = admin_pb2.ListNodesRequest()
        answer = yield Send(node, LIST_NODES, request, _PATIENCE_S, authorization)
        if isinstance(answer, Failed):
            return
        known = [one for one in answer.nodes if one.host and one.grpc_port]
        region_of = {one.id: one.region for one in (*answer.nodes, *answer.gateways)}
        if any(region_of.values()):
            if node in self._options.nodes:
                status = yield Send(node, STATUS, admin_pb2.StatusRequest(), _PATIENCE_S, authorization)
                if not isinstance(status, Failed):
                    self._regions[node] = region_of.get(status.node_id)
            known = [one for one in known if one.region in self._regions.values()]
        self.nodes.learn(_address(one.host, one.grpc_port) for one in known)

    def _authorization(self) -> Metadata:
        token = self._options.token
        if token is None:
            return ()
        text = token if isinstance(token, str) else token()
        return (("authorization", f"Bearer {text.strip()}"),)


def _address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _set_timeout(request: Request, seconds: float) -> None:
    """Tells the node how long it may take; each operation of a batch is told by itself."""
    if isinstance(request, v1.WatchRequest):
        return
    timeout_ms = max(1, int(min(seconds, _MAX_NODE_TIMEOUT_S) * 1000))
    if not isinstance(request, v1.BatchRequest):
        request.timeout_ms = timeout_ms
        return
    for operation in request.operations:
        getattr(operation, operation.WhichOneof("kind") or "get").timeout_ms = timeout_ms
