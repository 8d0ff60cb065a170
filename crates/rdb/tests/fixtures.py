#!/usr/bin/env python3
"""Has real servers write the RDB files that the tests read, and records what they contain.

    crates/rdb/tests/fixtures.py SERVER...      paths of redis-server or valkey-server; needs cc

The files go to fuzz/corpus/rdb. The expected content comes from each server's replies to commands,
never from the file, and goes to crates/rdb/tests/expected. `legacy.rdb` has the encodings that
servers load but no longer write: it is assembled here, and Redis 7.4 says what it contains.
"""

import contextlib
import socket
import struct
import subprocess
import sys
import tempfile
import time
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
CORPUS = HERE.parents[2] / "fuzz/corpus/rdb"
FUTURE_MS = 4_102_444_800_000
# Both ends of every width of integer, and strings that only look like integers.
INTEGERS = [0, 12, 13, -1] + [
    edge for bits in (7, 12, 15, 23, 31, 63) for edge in (2**bits - 1, 2**bits, -(2**bits))
]
SCALARS = [*INTEGERS, "", "007", "-0", "1.5", b"\x00\xff \n", "a" * 63, "b" * 64, "c" * 300]
# In a listpack, 16378 bytes make an entry whose length is at the edge of two encodings.
LONG = ["d" * length for length in (4095, 4096, 16377, 16378, 16379, 16384)]
SCORES = ["0", "-1", "1.5", "3.141592653589793", "1e300", "5e-324", "inf", "-inf", "4294967296"]


class Client:
    """Speaks RESP2 over a Unix socket."""

    def __init__(self, connection: socket.socket) -> None:
        self.file = connection.makefile("rwb")

    def __call__(self, *words: object) -> Any:
        self.file.write(b"*%d\r\n" % len(words))
        for word in words:
            data = word if isinstance(word, bytes) else str(word).encode()
            self.file.write(b"$%d\r\n%s\r\n" % (len(data), data))
        self.file.flush()
        return self.reply()

    def reply(self) -> Any:
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return rest
        if kind not in (b":", b"$", b"*"):
            raise RuntimeError(line)
        if kind == b":":
            return int(rest)
        if int(rest) < 0:
            return None
        if kind == b"$":
            return self.file.read(int(rest) + 2)[:-2]
        return [self.reply() for _ in range(int(rest))]

    def has(self, command: str) -> bool:
        return self("COMMAND", "INFO", command)[0] is not None


@contextlib.contextmanager
def serve(server: str, folder: Path, *options: str) -> Iterator[Client]:
    path = str(folder / "socket")
    fixed = ["--port", "0", "--bind", "127.0.0.1", "--unixsocket", path, "--save", ""]
    with subprocess.Popen([server, *fixed, "--loglevel", "warning", *options], cwd=folder) as child:
        try:
            with socket.socket(socket.AF_UNIX) as connection:
                while connection.connect_ex(path) != 0:
                    if child.poll() is not None:
                        raise RuntimeError(f"{server} did not start")
                    time.sleep(0.05)
                yield Client(connection)
        finally:
            child.kill()


def pairs(flat: list[Any]) -> list[tuple[Any, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def fill_collections(call: Client, prefix: str, values: list[object]) -> None:
    call("RPUSH", prefix + "list", *values)
    call("SADD", prefix + "set", *values)
    for at, value in enumerate(values):
        call("HSET", prefix + "hash", value, values[at - 1])
        call("ZADD", prefix + "zset", SCORES[at % len(SCORES)], value)
    if call.has("HPEXPIREAT"):
        call("HSET", prefix + "expiring", "never", 1, "first", "x", 2, "y")
        call("HPEXPIREAT", prefix + "expiring", FUTURE_MS, "FIELDS", 1, "first")
        call("HPEXPIREAT", prefix + "expiring", FUTURE_MS + 2**33, "FIELDS", 1, 2)


def fill_streams(call: Client) -> None:
    call("CONFIG", "SET", "stream-node-max-entries", 4)
    for ms in range(1, 10):
        other = ("other", ms, "other", "") if ms % 3 == 0 else ("a", -ms, 7, "x")
        call("XADD", "stream", f"{ms}-{10 - ms}", *other)
    call("XADD", "stream", f"{2**64 - 1}-{2**64 - 2}", "a", "last", 7, "y")
    call("XGROUP", "CREATE", "stream", "busy", 0)
    for consumer in ("zoe", "al", "zoe"):
        call("XREADGROUP", "GROUP", "busy", consumer, "COUNT", 2, "STREAMS", "stream", ">")
    call("XACK", "stream", "busy", "1-9")
    call("XCLAIM", "stream", "busy", "al", 0, "5-5", "TIME", 1234, "RETRYCOUNT", 300)
    call("XGROUP", "CREATECONSUMER", "stream", "busy", "idle")
    if call.has("XNACK"):
        call("XNACK", "stream", "busy", "FAIL", "IDS", 1, "6-4")
    call("XDEL", "stream", "2-8", "9-1")
    call("XGROUP", "CREATE", "stream", "late", "7-0")
    call("XGROUP", "CREATE", "empty-stream", "group", "$", "MKSTREAM")
    if call.has("XCFGSET"):
        call("XADD", "idempotent", "IDMP", "producer", "message", "*", "a", 1)


def fill(call: Client) -> list[str]:
    """Writes every type in every encoding. Returns the lines for what no command lists."""
    for at, value in enumerate([*SCALARS, LONG[-1]]):
        call("SET", at - 1, value)
    call("SET", b"", "the empty key")
    call("SET", b"\x00\xff", bytes(range(256)) * 2, "PXAT", FUTURE_MS + 1)
    call("PFADD", "hyperloglog", "a", "b")
    for width in (15, 31, 63):
        call("SADD", f"intset{width}", 2**width - 1, -(2**width), 0)
    for kind in ("hash", "zset"):
        call("CONFIG", "SET", f"{kind}-max-ziplist-value", 20000)
    if call("CONFIG", "GET", "set-max-listpack-value"):
        call("CONFIG", "SET", "set-max-listpack-value", 20000)
    fill_collections(call, "packed-", [*SCALARS])
    for value in LONG:
        call("HSET", f"long{len(value)}", value, "after")
    for kind in ("hash", "zset"):
        call("CONFIG", "SET", f"{kind}-max-ziplist-entries", 0)
    if call("CONFIG", "GET", "set-max-listpack-entries"):
        call("CONFIG", "SET", "set-max-listpack-entries", 0)
    call("CONFIG", "SET", "list-max-ziplist-size", 3)
    call("CONFIG", "SET", "list-compress-depth", 1)
    call("SELECT", 1)
    fill_collections(call, "large-", [*SCALARS[-12:]])
    call("PEXPIREAT", "large-set", FUTURE_MS)
    if call.has("FUNCTION"):
        call("DEBUG", "QUICKLIST-PACKED-THRESHOLD", 100)
        call("RPUSH", "plain-nodes", "small", "e" * 200, 5)
        call("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('f', function() end)")
    call("SELECT", 15)
    fill_streams(call)
    if call.has("ARSET"):
        call("ARSET", "array", 1000, 7, "1.5", "tiny", "a longer string")
        call("ARINSERT", "array", "inserted")
    has_metadata = call("SAMPLE.SET", "module")
    call("PEXPIREAT", "module", FUTURE_MS)
    return ["module Sample-_9"] * 2 + ["module META-K-_1"] * has_metadata


def show(data: bytes) -> str:
    if len(data) > 24:
        return f"<{len(data)}:{zlib.crc32(data):08x}>"
    return "'" + "".join(chr(b) if 32 < b < 127 else f"\\{b:02x}" for b in data) + "'"


def show_stream(call: Client, key: bytes) -> Iterator[str]:
    info = dict(pairs(call("XINFO", "STREAM", key, "FULL", "COUNT", 0)))
    for entry, fields in info[b"entries"]:
        yield f"entry {entry.decode()} {' '.join(map(show, fields))}"
    added = info.get(b"entries-added", info[b"length"])
    deleted = info.get(b"max-deleted-entry-id", b"0-0").decode()
    yield f"counters {info[b'last-generated-id'].decode()} {added} {deleted}"
    for group in (dict(pairs(flat)) for flat in info[b"groups"]):
        name = "group " + show(group[b"name"])
        read = group.get(b"entries-read")
        yield f"{name} {group[b'last-delivered-id'].decode()} {'-' if read is None else read}"
        for consumer in group[b"consumers"]:
            yield f"{name} consumer {show(consumer[1])}"
        for entry, owner, at_ms, count in group[b"pending"]:
            yield f"{name} pending {entry.decode()} {show(owner) if owner else '-'} {at_ms} {count}"


def show_value(call: Client, key: bytes, kind: str) -> Iterator[str]:
    if kind in ("string", "list"):
        values = [call("GET", key)] if kind == "string" else call("LRANGE", key, 0, -1)
        yield from (f"{at} {show(value)}" for at, value in enumerate(values))
    elif kind == "set":
        yield from map(show, call("SMEMBERS", key))
    elif kind == "zset":
        for member, score in pairs(call("ZRANGE", key, 0, -1, "WITHSCORES")):
            yield f"{show(member)} {struct.pack('>d', float(score)).hex()}"
    elif kind == "hash":
        for name, value in pairs(call("HGETALL", key)):
            at = call("HPEXPIRETIME", key, "FIELDS", 1, name)[0] if call.has("HPTTL") else -1
            yield f"{show(name)} {show(value)} {'-' if at < 0 else at}"
    elif kind == "stream":
        yield from show_stream(call, key)


def expiry(call: Client, key: bytes) -> str:
    if call("PTTL", key) < 0:
        return "-"
    if call.has("PEXPIRETIME"):
        return str(call("PEXPIRETIME", key))
    # Redis 6 tells only the time that is left, which is exact if its clock did not advance meanwhile.
    while True:
        before, left, after = call("TIME"), call("PTTL", key), call("TIME")
        times = {int(seconds) * 1000 + int(micros) // 1000 for seconds, micros in (before, after)}
        if len(times) == 1:
            return str(times.pop() + left)


def record(call: Client, name: str, file: Path, lines: list[str]) -> None:
    for row in call("INFO", "keyspace").decode().split()[2:]:
        db = row[2 : row.index(":")]
        call("SELECT", db)
        for key in call("KEYS", "*"):
            kind = call("TYPE", key).decode()
            lines.append(f"{db} {show(key)} is {kind} {expiry(call, key)}")
            lines += (f"{db} {show(key)} {line}" for line in show_value(call, key, kind))
    if call.has("FUNCTION"):
        lines += (f"library {library[1].decode()}" for library in call("FUNCTION", "LIST"))
    (CORPUS / f"{name}.rdb").write_bytes(file.read_bytes())
    (HERE / f"expected/{name}.txt").write_text("".join(line + "\n" for line in sorted(lines)))


def legacy() -> bytes:
    def strings(*parts: bytes) -> bytes:
        return b"".join(struct.pack(">H", 0x4000 | len(part)) + part for part in parts)

    zipmap = b"\x02\x01a\x02\x03xy???\x01b\xfe" + struct.pack("<I", 300) + b"\0" + b"z" * 300 + b"\xff"
    ziplist = struct.pack("<IIH", 17, 13, 2) + b"\x00\x01a\x03\xfe\x80\xff"
    at = struct.pack("<q", FUTURE_MS)
    listpack = struct.pack("<IH", 29, 6) + b"\x81a\x02\x01\x01\xf4" + at + b"\x09"
    listpack += b"\x81b\x02\x02\x01\x00\x01\xff"
    scores = strings(b"a") + b"\x04-1.5" + strings(b"b") + b"\xfe" + strings(b"c") + b"\xff"
    fields = b"\x81" + at[::-1] + strings(b"a", b"1") + b"\x00" + strings(b"b", b"2")
    records = [
        b"\xfd" + struct.pack("<i", 2**31 - 1) + b"\x00" + strings(b"seconds", b"x"),
        b"\x01" + strings(b"linked-list") + b"\x02" + strings(b"b", b"a"),
        b"\x03" + strings(b"text-scores") + b"\x03" + scores,
        b"\x09" + strings(b"zipmap", zipmap),
        b"\x0a" + strings(b"ziplist", ziplist),
        b"\x16" + strings(b"prerelease-hash") + b"\x02" + fields,
        b"\x17" + strings(b"prerelease-listpack", listpack),
    ]
    return b"REDIS0012" + b"".join(records) + b"\xff" + bytes(8)


def free_port() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return str(listener.getsockname()[1])


def write_fixtures(server: str, folder: Path) -> None:
    banner = subprocess.check_output([server, "--version"], text=True)
    version = banner.split("v=")[1].split(".")
    name = f"{Path(server).name.removesuffix('-server')}-{version[0]}.{version[1]}"
    dump = folder / "dump.rdb"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", folder / "m.so", HERE / "module.c"], check=True)
    options = ["--loadmodule", str(folder / "m.so"), "--maxmemory-policy", "allkeys-lfu"]
    if int(version[0]) >= 7:
        options += ["--enable-debug-command", "yes"]
    with serve(server, folder, *options) as call:
        lines = fill(call)
        call("SAVE")
        record(call, name, dump, lines)
    dump.unlink()
    if name in ("redis-8.8", "valkey-9.1"):
        options = ["--port", free_port(), "--cluster-port", free_port(), "--cluster-enabled", "yes"]
        with serve(server, folder, *options, "--maxmemory-policy", "allkeys-lru") as call:
            call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            while b"cluster_state:ok" not in call("CLUSTER", "INFO"):
                time.sleep(0.1)
            call("SET", "a", "in one slot", "PXAT", FUTURE_MS)
            call("SET", "b", "in another")
            call("SAVE")
            record(call, name + "-cluster", dump, [])
    if name == "redis-7.4":
        dump.write_bytes(legacy())
        with serve(server, folder, "--sanitize-dump-payload", "yes") as call:
            record(call, "legacy", dump, [])


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as temporary:
            write_fixtures(str(Path(argument).absolute()), Path(temporary))
