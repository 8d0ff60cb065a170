"""Runs steps on both servers and compares the replies.

Replies must be equal byte for byte, except as this module normalises them. docs/internals/testing.md
lists the same exceptions.
"""

import re
from collections import Counter

import quirks
import templates
from episodes import Step
from replies import Command, Connection, Reply

UNORDERED = {b"SMEMBERS", b"SINTER", b"SUNION", b"SDIFF", b"HKEYS", b"HVALS", b"KEYS"}
# Commands that return a time, and the difference allowed: the servers run them one after the other.
TOLERANCE = {b"TTL": 10, b"EXPIRETIME": 10, b"PTTL": 10_000, b"PEXPIRETIME": 10_000}
TOLERANCE |= {b"H" + name: tolerance for name, tolerance in TOLERANCE.items()}
MASKED_FIELDS = {b"idle", b"seen-time", b"radix-tree-keys", b"radix-tree-nodes"}
# These are -1 for a consumer that has never got an entry.
ACTIVE_TIMES = {b"inactive", b"active-time"}
# What Redis and Valkey word differently in their errors, and the part of it that both have.
WORDINGS = [
    (rb"(?<=script: )\w+, |Redis | Please use EVAL\.", b""),
    (rb"(?s)unknown subcommand '.*'\. Try \w+ HELP\.(?= script:)", b"Unknown command called from script"),
    (rb"Lua redis lib command", b"Command"),
    (rb"(?s)member .* does not exist", b"could not decode requested zset member"),
    (rb"BYRADIUS, BYBOX and BYPOLYGON", b"BYRADIUS and BYBOX"),
]
SCANS = {b"SCAN": 1, b"SSCAN": 2, b"HSCAN": 2, b"ZSCAN": 2}
# For each command that chooses at random, the command that lists its candidates.
CANDIDATES = {
    b"SPOP": b"SMEMBERS _",
    b"SRANDMEMBER": b"SMEMBERS _",
    b"HRANDFIELD": b"HGETALL _",
    b"ZRANDMEMBER": b"ZRANGE _ 0 -1 WITHSCORES",
    b"RANDOMKEY": b"KEYS *",
}
CONTENTS = {
    b"string": b"GET _",
    b"hash": b"HGETALL _",
    b"list": b"LRANGE _ 0 -1",
    b"set": b"SMEMBERS _",
    b"zset": b"ZRANGE _ 0 -1 WITHSCORES",
    b"stream": b"XINFO STREAM _ FULL COUNT 0",
}


class Difference(Exception):
    """The servers answered a command differently."""

    def __init__(self, command: Command, expected: object, got: object) -> None:
        self.command = command
        texts = repr(expected), repr(got)
        first = next((at for at, (a, b) in enumerate(zip(*texts)) if a != b), min(map(len, texts)))
        start = max(0, first - 150)
        super().__init__(f"redis:  {texts[0][start:][:400]}\nkvorum: {texts[1][start:][:400]}")


class Pair:
    """A connection to each server."""

    def __init__(self, redis_port: int, kvorum_port: int, protocol: int, reference: str) -> None:
        self.reference = reference
        self.sent: list[bytes] = []
        self.redis = Connection(redis_port, protocol)
        self.kvorum = Connection(kvorum_port, protocol)
        self.protocol = protocol

    def run(self, step: Step) -> None:
        self.sent += [command[0] for command in step]
        if step[0][0] in SCANS:
            return self.scan(step[0])
        if step[0][0] in CANDIDATES:
            return self.choose(step[0])
        if step[0][0] == b"DUMP":
            return self.exchange(*step)
        queued: list[Command] = []
        theirs = self.redis.pipeline(list(map(quirks.rephrase, step)))
        for command, expected, got in zip(step, theirs, self.kvorum.pipeline(step)):
            if len(step) == 1 and expected != got:
                expected = quirks.correct(self.redis, command, expected, got)
            expected, got = in_common_wording(expected), in_common_wording(got)
            if command == [b"EXEC"] and len(expected.items) == len(got.items) > 0:
                for inner, reference, ours in zip(queued, expected.items, got.items, strict=True):
                    check(inner, quirks.restore_get(inner, reference, self.protocol), ours)
            else:
                check(command, quirks.restore_get(command, expected, self.protocol), got)
            if expected == Reply("+", b"QUEUED"):
                queued.append(command)

    def state(self) -> list[Step]:
        """Steps that read every key."""
        steps = [[[b"KEYS", b"*"]]]
        for key in sorted(self.redis.call([b"KEYS", b"*"]).leaves()):
            steps.append([*self.reads(key), [b"PEXPIRETIME", key]])
        return steps

    def reads(self, key: bytes) -> list[Command]:
        kind = self.redis.call([b"TYPE", key]).data
        # Redis caches the cardinality in the header.
        if key.startswith(b"hll:"):
            return [fill(b"GETRANGE _ 16 -1", key), [b"PFCOUNT", key]]
        # Redis has other fields in XINFO.
        if self.reference != "valkey-9" and kind == b"stream":
            return [fill(b"XRANGE _ - +", key), fill(b"XPENDING _ g0 - + 1000", key)]
        if self.reference != "redis-7" and kind == b"hash":
            fields = self.redis.call([b"HKEYS", key]).leaves()
            expiries = [b"HPEXPIRETIME", key, b"FIELDS", b"%d" % len(fields), *fields]
            return [fill(CONTENTS[kind], key), expiries]
        return [fill(CONTENTS[kind], key)]

    def exchange(self, dump: Command, restore: Command) -> None:
        """Each server restores the payload of the other."""
        theirs, ours = self.redis.call(dump), self.kvorum.call(dump)
        check(dump, shape(theirs), shape(ours))
        expected = self.redis.call([*restore[:3], ours.data, *restore[4:]])
        check(restore, expected, self.kvorum.call([*restore[:3], theirs.data, *restore[4:]]))
        if expected.kind == "+" and self.redis.call([b"EXISTS", restore[1]]).data == b"1":
            self.run(self.reads(restore[1]))

    def scan(self, command: Command) -> None:
        expected, got = (full_scan(server, command) for server in (self.redis, self.kvorum))
        if expected != got:
            raise Difference(command, expected, got)

    def choose(self, command: Command) -> None:
        """kvorum's choice must have the shape of Redis's and consist of distinct candidates."""
        name, key = command[0], b"".join(command[1:2])
        candidates = unsigned(self.redis.call(fill(CANDIDATES[name], key))).leaves()
        expected, got = self.redis.call(command), unsigned(self.kvorum.call(command))
        width = 2 if len(command) == 4 else 1
        if name in (b"HRANDFIELD", b"ZRANDMEMBER") and width == 1:
            candidates = candidates[::2]
        chosen = Counter(chunks(got.leaves(), width))
        may_repeat = len(command) > 2 and command[2].startswith(b"-")
        if (
            shape(expected) != shape(got)
            or not set(chosen) <= set(chunks(candidates, width))
            or (not may_repeat and any(count > 1 for count in chosen.values()))
        ):
            raise Difference(command, expected, got)
        if name == b"SPOP" and set(expected.leaves()) != set(got.leaves()):
            self.redis.call([b"SADD", key, *expected.leaves()])
            self.redis.call([b"SREM", key, *got.leaves()])


def check(command: Command, expected: Reply, got: Reply) -> None:
    inner = command[3:] if command[0] == b"EVAL" and command[1] in templates.WRAPPERS else command
    if inner[0] in TOLERANCE and len(expected.items) == len(got.items) > 0:
        for replies in zip(expected.items, got.items):
            check(command, *replies)
        return
    if inner[0] in TOLERANCE and expected.kind == got.kind == ":":
        times = int(expected.data), int(got.data)
        if min(times) > 0 and abs(times[0] - times[1]) <= TOLERANCE[inner[0]]:
            return
    # A script that passes a RESP3 map on stores it in a Lua table, which has no order.
    is_ordered = inner is command or b"setresp" not in command[1]
    expected, got = (normalise(inner, unsigned(reply), is_ordered) for reply in (expected, got))
    if expected != got:
        raise Difference(command, expected, got)


def normalise(command: Command, reply: Reply, is_ordered: bool) -> Reply:
    name, items = command[0], reply.items
    if name in (b"OBJECT", b"MEMORY"):
        return shape(reply)
    if name in UNORDERED:
        return reply._replace(items=tuple(sorted(items)))
    if name == b"HGETALL":
        return reply._replace(items=sum(sorted(zip(items[::2], items[1::2])), ()))
    if name == b"XPENDING" and len(command) > 3:
        return reply._replace(items=tuple(mask(entry, 2) for entry in items))
    if name == b"XREADGROUP" and b"CLAIM" in command:
        return normalise_claim(reply, is_ordered=b"COUNT" in command)
    if name == b"XINFO":
        return normalise_info(reply, is_ordered)
    return reply


def normalise_claim(reply: Reply, is_ordered: bool) -> Reply:
    """Masks the idle times, and sorts the entries unless the template has fixed their order."""
    if reply.items and all([x.kind for x in item.items[2:]] == [":", ":"] for item in reply.items):
        entries = [mask(entry, 2) for entry in reply.items]
        return reply._replace(items=tuple(entries if is_ordered else sorted(entries)))
    return reply._replace(items=tuple(normalise_claim(item, is_ordered) for item in reply.items))


def normalise_info(reply: Reply, is_ordered: bool) -> Reply:
    """Masks the times and the sizes of Redis's radix tree."""
    items = [normalise_info(item, is_ordered) for item in reply.items]
    for at in range(1, len(items), 2):
        is_time = items[at - 1].data in ACTIVE_TIMES and items[at].data != b"-1"
        if items[at - 1].data in MASKED_FIELDS or is_time:
            items[at] = shape(items[at])
        elif items[at - 1].data == b"pending":
            entries = tuple(mask(entry, len(entry.items) - 2) for entry in items[at].items)
            items[at] = items[at]._replace(items=entries)
    if not is_ordered and any(item.data in (b"length", b"name") for item in items):
        items = [item for pair in sorted(zip(items[::2], items[1::2])) for item in pair]
    return reply._replace(items=tuple(items))


def in_common_wording(reply: Reply) -> Reply:
    data = reply.data
    for pattern, replacement in WORDINGS if reply.kind == "-" else []:
        data = re.sub(pattern, replacement, data)
    return Reply(reply.kind, data, tuple(map(in_common_wording, reply.items)))


def unsigned(reply: Reply) -> Reply:
    """Drops the sign of a zero, which Redis keeps in large sorted sets only."""
    data = b"0" if reply.data == b"-0" else reply.data
    # Its algorithm does not always find the shortest form of a double, or the closest of those.
    if re.fullmatch(rb"-?(?=[0-9.]{17,})[0-9]+\.[0-9]+(e[-+][0-9]+)?", data):
        data = repr(float(data)).encode()
    return Reply(reply.kind, data, tuple(map(unsigned, reply.items)))


def mask(reply: Reply, at: int) -> Reply:
    return reply._replace(
        items=tuple(shape(x) if n == at else x for n, x in enumerate(reply.items))
    )


def shape(reply: Reply) -> Reply:
    """The reply without its data; errors keep their text."""
    return reply if reply.kind == "-" else Reply(reply.kind, b"", tuple(map(shape, reply.items)))


def full_scan(server: Connection, command: Command) -> Reply | list[tuple[bytes, ...]]:
    """All that a scan returns, or its error."""
    at, found, cursor = SCANS[command[0]], set(), b"0"
    while True:
        reply = unsigned(server.call([*command[:at], cursor, *command[at + 1 :]]))
        if [item.kind for item in reply.items] != ["$", "*"]:
            return reply
        has_pairs = command[0][0] in b"HZ" and command[-1] not in (b"NOVALUES", b"NOSCORES")
        found.update(chunks(reply.items[1].leaves(), 2 if has_pairs else 1))
        if (cursor := reply.items[0].data) == b"0":
            return sorted(found)


def chunks(words: list[bytes], width: int) -> list[tuple[bytes, ...]]:
    return [tuple(words[at : at + width]) for at in range(0, len(words), width)]


def fill(template: bytes, key: bytes) -> Command:
    return [key if word == b"_" else word for word in template.split()]
