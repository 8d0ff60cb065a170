"""A watch without its connection: what it asks for, and where it resumes."""

from __future__ import annotations

from kvorum import wire
from kvorum.core import Core
from kvorum.errors import InvalidRequest, KvorumError
from kvorum.failures import Effect, Failed, error_of_call
from kvorum.steps import WATCH, Steps
from kvorum.types import Changes, Event, EventKind, Text
from kvorum.v1 import kv_pb2 as v1

ENDED = Failed("UNAVAILABLE", "the node ended the stream")
"""Stands for the end of a stream, which a watch never reaches otherwise."""


class Subscription:
    """The state of one watch. Sending `WATCH` replaces its stream, and gives the first response."""

    def __init__(
        self,
        core: Core,
        key: Text | None,
        prefix: Text | None,
        cursor: str | None,
        after_version: str | None,
        initial_state: bool,
        header_only: bool,
    ) -> None:
        if key is not None and prefix is not None:
            raise InvalidRequest("INVALID", "watch a key or a prefix, not both")
        if key is not None and not key:
            raise InvalidRequest("INVALID", "the key is empty")
        self._attempts = core.attempts
        self._request = v1.WatchRequest(
            keyspace=core.options.keyspace,
            key=wire.raw(key or b""),
            prefix=wire.raw(prefix or b""),
            cursor=cursor,
            after_version=after_version,
            initial_state=initial_state,
            header_only=header_only,
        )
        self._resumable = True
        self._failures = 0

    def open(self) -> Steps[Changes]:
        """Establishes the watch. Fails like any read."""
        return self._accept((yield from self._attempts.run(WATCH, self._request, Effect.READS)))

    def advance(self, outcome: v1.WatchResponse | Failed) -> Steps[Changes]:
        """Takes what the stream gave next. If that is a failure, reconnects for as long as it takes."""
        if not isinstance(outcome, Failed):
            self._failures = 0
            return self._accept(outcome)
        answer: v1.WatchResponse | KvorumError = error_of_call(outcome, Effect.READS, "the watch's node")
        while isinstance(answer, KvorumError):
            if isinstance(answer, InvalidRequest) or not self._resumable:
                raise answer
            answer = yield from self._attempts.read_after_backoff(WATCH, self._request, self._failures)
            self._failures += 1
        return self._accept(answer)

    def _accept(self, response: v1.WatchResponse) -> Changes:
        if response.cursor:
            self._request.cursor = response.cursor
            self._resumable = True
        elif response.events:
            # A second initial state would repeat keys, and omit the deletion of others.
            self._resumable = False
        return Changes([_event(event) for event in response.events], response.cursor or None)


_KINDS: dict[int, EventKind] = {
    v1.Event.KIND_PUT: "put",
    v1.Event.KIND_DELETE: "delete",
    v1.Event.KIND_EXPIRE: "expire",
    v1.Event.KIND_FLUSH: "flush",
}


def _event(event: v1.Event) -> Event:
    kind = _KINDS.get(event.kind)
    if kind is None:
        raise InvalidRequest("UNIMPLEMENTED", f"this client is too old for events of kind {event.kind}")
    return Event(
        kind=kind,
        key=event.key,
        version=event.version,
        value=event.value if event.HasField("value") else None,
        type=(event.type or "string") if kind == "put" else None,
        expires_at=event.expires_at_ms / 1000 if event.expires_at_ms else None,
        slots=range(event.first_slot, event.last_slot + 1) if kind == "flush" else None,
    )
