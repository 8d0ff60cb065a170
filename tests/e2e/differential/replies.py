"""A RESP2 and RESP3 client that keeps the wire type of every reply."""

import socket
from typing import NamedTuple

Command = list[bytes]


class Reply(NamedTuple):
    """A type byte with its payload or elements. RESP2's nulls have the kinds `$-1` and `*-1`."""

    kind: str
    data: bytes = b""
    items: tuple["Reply", ...] = ()

    def __repr__(self) -> str:
        return self.kind + (repr(list(self.items)) if self.items else quote(self.data))

    def leaves(self) -> list[bytes]:
        """All strings and numbers in the reply, in order."""
        if self.kind in ("$", ",", ":", "+"):
            return [self.data]
        return [leaf for item in self.items for leaf in item.leaves()]


def quote(word: bytes) -> str:
    """The word as redis-cli reads it, unless it is too long to print."""
    if len(word) > 200:
        return f"{quote(word[:8])}…{quote(word[-8:])}({len(word)} bytes)"
    text = "".join(chr(b) if 32 <= b < 127 and b not in b'"\\' else f"\\x{b:02x}" for b in word)
    return f'"{text}"' if not text or any(special in text for special in " '\\") else text


class Connection:
    """A connection to a port on loopback."""

    def __init__(self, port: int, protocol: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self.input = self.socket.makefile("rb")
        if protocol == 3:
            self.call([b"HELLO", b"3"])

    def call(self, command: Command) -> Reply:
        return self.pipeline([command])[0]

    def pipeline(self, commands: list[Command]) -> list[Reply]:
        parts = []
        for command in commands:
            parts.append(b"*%d\r\n" % len(command))
            parts.extend(b"$%d\r\n%s\r\n" % (len(word), word) for word in command)
        self.socket.sendall(b"".join(parts))
        return [self.read() for _ in commands]

    def read(self) -> Reply:
        line = self.input.readline()
        if not line:
            raise ConnectionError("the server closed the connection")
        kind, rest = chr(line[0]), line[1:-2]
        if kind in "$*" and rest == b"-1":
            return Reply(kind + "-1")
        if kind in "$=":
            return Reply(kind, self.input.read(int(rest) + 2)[:-2])
        if kind in "*~>%":
            count = int(rest) * (2 if kind == "%" else 1)
            return Reply(kind, items=tuple(self.read() for _ in range(count)))
        return Reply(kind, rest)
