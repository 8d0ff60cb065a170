#!/usr/bin/env python3
"""Runs the commands that documents show, against a real cluster, and compares what they print.

In a fence ```console a line that begins with `$ ` is a command (a backslash at its end continues it), and below it
stands what it prints. In a fence ```console dev the first line is typed where `kvorum dev` runs. `…` is anything, in a
line, or any lines, if alone. Documents name the usual ports; the cluster has others here.

Arguments: pages for one cluster; behind `--` those that start a node of their own when that cluster has been stopped.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PATIENCE_S = 30
LIMIT_S = 300
PORTS = {"RESP": 6379, "GRPC": 50051, "HTTP": 8001, "GOSSIP": 8001, "PEER": 51051}
# redis-cli prints what people see in a terminal, curl does not tell how far it is, and cargo runs what has been built.
PRELUDE = """
redis-cli() { FAKETTY=1 command redis-cli -p "$KVORUM_RESP_PORT" "$@"; }
curl() { command curl --silent --show-error "$@"; }
cargo() { while [ "$1" != --example ]; do shift; done; "$CARGO_TARGET_DIR/debug/examples/$2" "${@:3}"; }
"""


def move(text: str, past: int, present: int) -> str:
    """The text with the ports of one offset in the place of those of another."""
    moved = {str(port + node + past): str(port + node + present) for port in PORTS.values() for node in range(3)}
    return re.sub(r"\b\d{4,5}\b", lambda number: moved.get(number[0], number[0]), text)


def matches(expected: str, printed: str) -> bool:
    """Whether this was printed. Empty lines, and how many spaces there are, do not count."""

    def lines(text: str) -> list[str]:
        return [" ".join(line.split()) + "\n" for line in text.splitlines() if line.strip()]

    parts = ["(.*\n)*" if line == "…\n" else re.escape(line).replace("…", ".*") for line in lines(expected)]
    return re.fullmatch("".join(parts), "".join(lines(printed))) is not None


class Dev:
    """`kvorum dev`, and the terminal that it runs in."""

    def __init__(self, folder: Path) -> None:
        self.log, self.read, self.offset = folder / "dev.log", 0, 0
        command = ["kvorum", "dev", "--console"]
        command += ["--auto-ports", "--base-port-offset=13000"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=log, stderr=log)
        complaint = self.run("$ kvorum dev", "…\nCtrl-C stops all nodes.\n…")
        if complaint is not None:
            sys.exit(f"kvorum dev does not start: {complaint}")
        self.offset = json.loads((folder / "kvorum-data/dev/dev.json").read_text())["base_port_offset"]

    def run(self, command: str, expected: str) -> str | None:
        """Types a line, unless it is the command that started all this. What is printed if not what is expected."""
        if not command.startswith("$ "):
            self.read = len(self.log.read_text())
            os.write(self.process.stdin.fileno(), f"{command}\n".encode())
        end = time.monotonic() + PATIENCE_S
        while True:
            printed = move(self.log.read_text()[self.read :], self.offset, 0)
            if matches(expected, printed):
                return None
            if time.monotonic() > end or self.process.poll() is not None:
                return printed
            time.sleep(0.05)

    def stop(self) -> None:
        """Stops the cluster, as Ctrl-C does."""
        self.process.send_signal(signal.SIGINT)
        self.process.wait(PATIENCE_S)


class Shell:
    """A shell that keeps its state from command to command, and in which nodes have the ports of an offset."""

    def __init__(self, folder: Path, offset: int) -> None:
        self.offset = offset
        ports = {f"KVORUM_{name}_PORT": str(port + offset) for name, port in PORTS.items()}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        self.process = subprocess.Popen(["bash"], cwd=folder, env=os.environ | ports, start_new_session=True, **pipes)
        self.run(PRELUDE, "")

    def run(self, command: str, expected: str) -> str | None:
        """Runs a command. What is printed if not what is expected."""
        command = move(command.removeprefix("$ "), 0, self.offset)
        print(f"{command}\nprintf '\\n\\001\\n'", file=self.process.stdin, flush=True)
        printed = move("".join(iter(self.process.stdout.readline, "\x01\n")), self.offset, 0)
        return None if matches(expected, printed) else printed

    def stop(self) -> None:
        """Ends the shell and all that it has started."""
        os.killpg(self.process.pid, signal.SIGTERM)
        self.process.wait(PATIENCE_S)


def commands(page: str) -> list[tuple[int, bool, str, str]]:
    """The commands of a page: line, whether typed where `kvorum dev` runs, the command, and what it prints."""
    found = []
    for fence in re.finditer(r"^```console( dev)?\n(.*?)^```$", page, re.MULTILINE | re.DOTALL):
        one = r"\A(?:.*\\\n)*.*\n" if fence[1] else r"^\$ (?:.*\\\n)*.*\n"
        starts = [(part.start(), part.end()) for part in re.finditer(one, fence[2], re.MULTILINE)]
        for (start, end), (following, _) in zip(starts, [*starts[1:], (len(fence[2]), 0)], strict=True):
            line = page[: fence.start(2) + start].count("\n") + 1
            found.append((line, bool(fence[1]), fence[2][start : end - 1], fence[2][end:following]))
    return found


def check(page: str, folder: Path, dev: Dev) -> int:
    """Runs a page, and returns how many of its commands print something else than it says."""
    shell, wrong = Shell(folder, dev.offset), 0
    all_commands = commands((ROOT / page).read_text())
    try:
        for line, typed_in_dev, command, expected in all_commands:
            printed = (dev if typed_in_dev else shell).run(command, expected)
            if printed is not None:
                wrong += 1
                print(f"{page}:{line}: {command}\nprints\n{printed}", file=sys.stderr)
    finally:
        shell.stop()
    print(f"{page}: {len(all_commands)} commands, {wrong} wrong")
    return wrong


def main() -> int:
    """Runs all pages."""
    signal.signal(signal.SIGALRM, lambda *_: sys.exit("the commands take too long"))
    signal.alarm(LIMIT_S)
    pages, _, own = f" {' '.join(sys.argv[1:])} ".partition(" -- ")
    with tempfile.TemporaryDirectory(prefix="kvorum-pages-") as temporary:
        folder = Path(temporary)
        shutil.copytree(ROOT / "examples", folder / "examples")
        links = {
            "clients": "clients",
            "node_modules/kvorum": "clients/node",
            "target/release/kvorum": os.environ["KVORUM_BIN"],
        }
        for link, target in links.items():
            (folder / link).parent.mkdir(parents=True, exist_ok=True)
            (folder / link).symlink_to(ROOT / target)
        os.environ["PATH"] = f"{folder}/target/release:{os.environ['PATH']}"
        dev = Dev(folder)
        try:
            wrong = sum(check(page, folder, dev) for page in pages.split())
        finally:
            dev.stop()
        wrong += sum(check(page, folder, dev) for page in own.split())
    return min(wrong, 1)


if __name__ == "__main__":
    sys.exit(main())
