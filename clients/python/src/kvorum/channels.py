"""How both clients use gRPC: the settings of connections, and what their failures say."""

from __future__ import annotations

from collections.abc import Iterable
from os import PathLike
from threading import Lock
from typing import Any, ClassVar

import grpc

from kvorum.core import Core
from kvorum.failures import Failed
from kvorum.options import Options, Tls, Token
from kvorum.steps import Send

_MAX_ANSWER_BYTES = 1 << 30
"""Answers up to this size are taken: a batch may hold many values."""

SETTINGS = [
    ("grpc.max_receive_message_length", _MAX_ANSWER_BYTES),
    # A connection that does not come about within a second is given up, and tried again soon.
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # A connection whose other end is frozen is given up after these two together.
    ("grpc.keepalive_time_ms", 5000),
    ("grpc.keepalive_timeout_ms", 3000),
    ("grpc.http2.ping_timeout_ms", 3000),
    # A watch sends nothing for a long time, and must still notice that.
    ("grpc.http2.max_pings_without_data", 0),
    # As the other clients of kvorum: what is meant for web sites is not for a database.
    ("grpc.enable_http_proxy", 0),
    # Each client has its own connections, and they end with it.
    ("grpc.use_local_subchannel_pool", 1),
]

_NO_CONNECTION = (
    "failed to connect to all addresses",
    "connections to all backends failing",
    "DNS resolution failed",
)


def credentials(tls: Tls) -> grpc.ChannelCredentials:
    """Reads the files."""
    return grpc.ssl_channel_credentials(_read(tls.ca), _read(tls.key), _read(tls.cert))


def _read(path: str | PathLike[str] | None) -> bytes | None:
    if path is None:
        return None
    with open(path, "rb") as file:
        return file.read()


def failed(error: Any) -> Failed:
    """What a failed call says, whichever half of gRPC it comes from."""
    text = error.details() or ""
    metadata = {
        str(key): value if isinstance(value, str) else value.decode("latin-1")
        for key, value in error.trailing_metadata() or ()
    }
    return Failed(error.code().name, text, metadata, never_sent=text.startswith(_NO_CONNECTION))


def stub(channel: Any, step: Send) -> Any:
    """What calls the method of a step on a connection."""
    kind = channel.unary_stream if step.method.streams else channel.unary_unary
    return kind(
        step.method.path,
        request_serializer=type(step.request).SerializeToString,
        response_deserializer=step.method.answer.FromString,
    )


def begin(channel: Any, step: Send, timeout: float | None) -> Any:
    """Begins a call on a connection."""
    return stub(channel, step)(step.request, timeout=timeout, metadata=step.metadata)


class Configured:
    """What both clients are made of."""

    _library: ClassVar[Any]
    """The half of gRPC that makes the connections."""

    def __init__(
        self,
        nodes: str | Iterable[str] = "127.0.0.1:50051",
        *,
        token: Token | None = None,
        tls: Tls | None = None,
        keyspace: str = "default",
        consistency: str | None = None,
        timeout: float = 2.0,
        retries_per_ten: int = 2,
        discover: bool = True,
    ) -> None:
        """Makes a client, and no connection yet.

        :param nodes: addresses of the gRPC ports of nodes, ``host:port``. One is enough, several survive the
            loss of one at the start; the client learns the others in the same regions.
        :param token: what the client shows to clusters that want to know who asks: a token, or a function
            that gives the present one.
        :param tls: for clusters with certificates.
        :param keyspace: where the keys lie.
        :param consistency: what answers must promise, unless a request says otherwise; the keyspace's default
            if None. ``"one"``, ``"quorum"`` or ``"all"`` replicas; ``"local_one"`` or ``"local_quorum"`` of
            those in the region of `nodes`; for reads of strong keyspaces ``"lease"``, ``"safe"``,
            ``"follower"`` or ``"stale:MILLISECONDS"``, which say nothing of writes.
        :param timeout: how many seconds a request may take, repetitions included; up to 600.
        :param retries_per_ten: how many requests in ten may be repeated over the long run; 0 turns repeating
            off. A limit, because repeating everything is the wrong answer to an overloaded cluster.
        :param discover: whether to use the nodes that the cluster names. Say no if only the given addresses
            can be reached from here.
        """
        addresses = (nodes,) if isinstance(nodes, str) else tuple(nodes)
        self._core = Core(
            Options(addresses, token, keyspace, consistency, timeout, retries_per_ten, discover)
        )
        self._credentials = None if tls is None else credentials(tls)
        self._channels: dict[str, Any] = {}
        self._watchers: set[Any] = set()
        self._tasks: set[Any] = set()
        self._lock = Lock()

    @property
    def nodes(self) -> list[str]:
        """The addresses that requests go to."""
        return self._core.attempts.nodes.addresses

    def _call(self, step: Send) -> Any:
        """Begins a call, on a connection that is made when it is first needed."""
        with self._lock:
            channel = self._channel(step.node)
        return begin(channel, step, step.timeout)

    def _background_channel(self, node: str) -> Any | None:
        """The connection for a background call; None if the client was closed since its last request."""
        with self._lock:
            return self._channel(node) if self._channels else None

    def _channel(self, node: str) -> Any:
        if node not in self._channels:
            self._channels[node] = self._connect(node)
        return self._channels[node]

    def _connect(self, node: str) -> Any:
        if self._credentials is None:
            return self._library.insecure_channel(node, options=SETTINGS)
        return self._library.secure_channel(node, self._credentials, options=SETTINGS)

    def _take_channels(self) -> list[Any]:
        """All connections, to be closed."""
        with self._lock:
            channels, self._channels = self._channels, {}
        return list(channels.values())
