"""Runs the manual's commands in a temporary directory, on loopback addresses and free ports."""

import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import time
from pathlib import Path

TIMEOUT_S = 180
DEFAULT_PORTS = {"RESP": 6379, "GRPC": 50051, "HTTP": 8001, "PEER": 51051, "RESP_CLUSTER": 7001}
# If pytest is killed, timeout passes the parent-death signal on to the script's process group.
SUPERVISOR = ["setpriv", "--pdeathsig", "TERM", "timeout", "--kill-after", "10s", "1h"]


class Sandbox:
    """The manual's host 10.0.0.N is 127.0.0.N here, and all hosts use the same port numbers."""

    def __init__(self, directory: Path, binary: Path) -> None:
        self.directory = directory
        self.logs: dict[subprocess.Popen[bytes], Path] = {}
        self.reservations: list[socket.socket] = []
        self.ports = {name: self.free_port() for name in DEFAULT_PORTS}
        for name in ("bin", "etc/kvorum"):
            (directory / name).mkdir(parents=True)
        (directory / "bin/kvorum").symlink_to(binary)
        self.env = {
            "PATH": f"{directory}/bin:{os.environ['PATH']}",
            "HOME": str(directory),
            "KVORUM_ENDPOINT": f"127.0.0.1:{self.ports['GRPC']}",
            **{f"KVORUM_{name}_PORT": str(port) for name, port in self.ports.items()},
        }

    def free_port(self) -> int:
        """Reserves a port below the ephemeral range until the sandbox is closed."""
        for port in random.sample(range(24000, 32000), 100):
            with contextlib.suppress(OSError):
                for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                    with socket.socket(type=kind) as probe:
                        probe.bind(("", port))
                # No node uses this address, but it fails the probes of concurrent tests.
                self.reservations.append(socket.create_server(("127.0.0.254", port)))
                return port
        raise RuntimeError("no free port")

    def localize(self, script: str) -> str:
        """Replaces the manual's hosts, ports and absolute paths."""
        script = script.replace("10.0.0.", "127.0.0.")
        script = re.sub(r"\w+\.(example\.org|internal)\b", "localhost", script)
        script = re.sub(r"(?<= )/(etc|var)/", r"./\1/", script)
        script = script.replace("redis-cli -h", f"redis-cli -p {self.ports['RESP']} -h")
        for name, port in DEFAULT_PORTS.items():
            script = script.replace(f":{port}", f":{self.ports[name]}")
        return script

    def start(self, script: str, host: str = ".") -> subprocess.Popen[bytes]:
        """Starts a script in a host's directory. It ends at the first command that fails."""
        directory = self.directory / host
        directory.mkdir(exist_ok=True)
        path = self.directory / f"{len(self.logs)}.log"
        with path.open("wb") as log:
            process = subprocess.Popen(
                [*SUPERVISOR, "bash", "-euo", "pipefail", "-c", self.localize(script)],
                cwd=directory,
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self.logs[process] = path
        return process

    def attempt(self, script: str) -> tuple[int, str]:
        """Returns the exit code and the output of a script."""
        process = self.start(script)
        return process.wait(TIMEOUT_S), self.logs[process].read_text().strip()

    def run(self, script: str) -> str:
        """Returns the output of a script that must succeed."""
        code, output = self.attempt(script)
        assert code == 0, f"{script}\n{output}"
        return output

    def until(self, script: str) -> str:
        """Repeats a script until it succeeds, and returns its output."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            code, output = self.attempt(script)
            if code == 0:
                return output
            assert time.monotonic() < deadline, f"{script}\n{output}"
            time.sleep(0.5)

    def kill(self, process: subprocess.Popen[bytes]) -> None:
        """Kills a script and its children."""
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def close(self) -> None:
        """Kills all scripts and prints the end of their output, which pytest shows on a failure."""
        for process in self.logs:
            self.kill(process)
        for process, log in self.logs.items():
            print(process.args, log.read_text()[-2000:], sep="\n")
        for reservation in self.reservations:
            reservation.close()
