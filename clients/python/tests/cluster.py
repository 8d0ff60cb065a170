"""Real nodes on free ports of this machine. KVORUM_BIN names the program."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import ssl
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

_BINARY = os.environ.get("KVORUM_BIN", "kvorum")
_SERVES_WITHIN_S = 20.0
# Blocks of ports below those that the kernel gives to outgoing connections, so that a node that was killed
# finds its own free again. The first port of a block stays bound: other clusters choose other blocks.
_BLOCKS = range(22_000, 32_000, 50)
_PURPOSES = ("resp", "grpc", "http", "peer", "legacy-json")
SECRET = "0123456789abcdef0123456789abcdef"
"""What signs tokens."""


def until(what: str, question: Callable[[], bool], within_s: float = _SERVES_WITHIN_S) -> None:
    """Asks until the answer is yes."""
    end = time.monotonic() + within_s
    while not question():
        assert time.monotonic() < end, f"not within {within_s} s: {what}"
        # Sleep, because another process is waited for.
        time.sleep(0.02)


def run(*words: str | Path, given: str = "", **environment: str | Path) -> str:
    """Runs a command of kvorum to its end."""
    settings = {name: str(value) for name, value in environment.items()}
    command = [_BINARY, *map(str, words)]
    done = subprocess.run(
        command, input=given, env=_environment() | settings, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{words}: {done.stderr}"
    return done.stdout.strip()


def _environment() -> dict[str, str]:
    """What is meant for the tests is no setting of a node."""
    return {name: value for name, value in os.environ.items() if not name.startswith("KVORUM_")}


def _take_ports(count: int, held: ExitStack) -> list[int]:
    start = os.getpid() % len(_BLOCKS)
    for first in [*_BLOCKS[start:], *_BLOCKS[:start]]:
        ports = range(first, first + 1 + count)
        with ExitStack() as tried:
            try:
                servers = [tried.enter_context(socket.create_server(("127.0.0.1", port))) for port in ports]
            except OSError:
                continue
            held.enter_context(servers[0].dup())
            return list(ports[1:])
    raise AssertionError("no block of ports is free")


class Cluster:
    """Some nodes, numbered from one, that serve until the end of the ``with``."""

    def __init__(self, folder: Path, nodes: int, regions: Sequence[str] = (), **settings: str | Path) -> None:
        self._regions = regions
        self._folder = folder
        self._settings = {"jwt_secret": SECRET, **settings}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._held = ExitStack()
        ports = _take_ports(nodes * len(_PURPOSES) + 1, self._held)
        self.spare_port = ports.pop()
        self._ports = {
            node: dict(zip(_PURPOSES, ports[(node - 1) * len(_PURPOSES) :], strict=False))
            for node in range(1, nodes + 1)
        }

    def __enter__(self) -> Cluster:
        for node in self._ports:
            self.start(node)
        for node in self._ports:
            self.await_serving(node)
        return self

    def __exit__(self, *_: object) -> None:
        for node in list(self._processes):
            self.kill(node)
        self._held.close()

    def address(self, node: int) -> str:
        """Where a node answers gRPC."""
        return f"127.0.0.1:{self._ports[node]['grpc']}"

    @property
    def addresses(self) -> list[str]:
        """Where all of them do."""
        return [self.address(node) for node in self._ports]

    def json_port(self, node: int) -> int:
        """Where a node answers programs of the Raft reference system."""
        return self._ports[node]["legacy-json"]

    def redis(self, node: int, command: str) -> bytes:
        """The first line of the reply to an inline Redis command."""
        with socket.create_connection(("127.0.0.1", self._ports[node]["resp"])) as connection:
            connection.sendall(f"{command}\r\n".encode())
            return connection.makefile("rb").readline().rstrip()

    def calls(self, node: int, *methods: str) -> int:
        """How many gRPC calls of these methods a node has answered."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self._ports[node]['http']}/metrics") as page:
            counts = re.findall(
                r'^kv_grpc_requests_total\{method="(\w+)"\} (\d+)$', page.read().decode(), re.M
            )
        return sum(int(count) for method, count in counts if method in methods)

    def leader_of(self, key: str, keyspace: str, at: int) -> int | None:
        """The leader of a key, as the node `at` knows it."""
        query = urllib.parse.urlencode({"key": key, "keyspace": keyspace})
        with urllib.request.urlopen(f"http://127.0.0.1:{self._ports[at]['http']}/v1/route?{query}") as page:
            leader: int | None = json.load(page).get("leader")
        return leader

    def start(self, node: int) -> None:
        """Starts a process, and returns at once."""
        words = [
            _BINARY,
            "server",
            "--die-with-parent",
            str(os.getpid()),
            "--showcase",
            "--bootstrap-wait=0",
            "--node-num",
            str(node),
        ]
        words += ["--peers", ",".join(f"{other}={self.address(other)}" for other in self._ports)]
        words += ["--data-dir", str(self._folder / f"node-{node}")]
        for purpose, port in self._ports[node].items():
            words += [f"--{purpose}-port", str(port)]
        words += ["--gossip-port", str(self._ports[node]["http"])]
        if self._regions:
            words += ["--region", self._regions[node - 1]]
        settings = {f"KVORUM_{name.upper()}": str(value) for name, value in self._settings.items()}
        with open(self._folder / f"node-{node}.log", "ab") as log:
            environment = _environment() | settings
            self._processes[node] = subprocess.Popen(words, env=environment, stdout=log, stderr=log)

    def await_serving(self, node: int) -> None:
        """Waits until a node takes requests."""

        def serves() -> bool:
            log = (self._folder / f"node-{node}.log").read_text()
            assert self._processes[node].poll() is None, f"node {node} has ended:\n{log[-2000:]}"
            try:
                with urllib.request.urlopen(page, timeout=1, context=trust):
                    return True
            except OSError:
                return False

        ca = self._settings.get("tls_ca")
        trust = ssl.create_default_context(cafile=ca) if ca else None
        page = f"{'https' if ca else 'http'}://127.0.0.1:{self._ports[node]['http']}/readyz"
        until(f"node {node} serves", serves)

    def kill(self, node: int) -> None:
        """Ends a process as ``kill -9`` does."""
        process = self._processes.pop(node)
        process.kill()
        process.wait()

    def freeze(self, node: int) -> None:
        """Stops a process from running on, as a machine that hangs does."""
        process = self._processes[node]
        process.send_signal(signal.SIGSTOP)
        # Only when all its threads have stopped does it answer nothing any more.
        _, status = os.waitpid(process.pid, os.WUNTRACED)
        assert os.WIFSTOPPED(status), f"node {node} has ended"

    def thaw(self, node: int) -> None:
        """Lets it run on."""
        self._processes[node].send_signal(signal.SIGCONT)
