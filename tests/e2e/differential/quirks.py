"""Gets the right answer from Redis where it has a known fault.

kvorum always receives the original command, and its reply is still compared.
"""

import math
import re
from fractions import Fraction

from replies import Command, Connection, Reply

EARTH_RADIUS = 6372797.560856
METERS = {b"m": 1.0, b"km": 1000.0, b"ft": 0.3048, b"mi": 1609.34}
SCRATCH = b"quirks:scratch"


def rephrase(command: Command) -> Command:
    """A form of a command that the reference treats properly."""
    match command:
        case [b"EVAL", script, b"0", *inner]:
            return [b"EVAL", script, b"0", *rephrase(inner)]
        # Valkey refuses two conditions in any order, but Redis 8 only if NX comes first.
        case [b"SET", _, _, b"IFEQ" | b"IFNE" | b"IFDEQ" | b"IFDNE", _, *rest, b"NX"]:
            if rest in ([], [b"GET"]):
                return [*command[:3], b"NX", *command[3:-1]]
        # Redis 8 sends two replies: the old value, and then the error.
        case [b"SET", _, _, b"IFDEQ" | b"IFDNE", digest, b"GET"] if len(digest) != 16:
            return command[:-1]
        # Unlike Redis, Valkey does not read hexadecimal scores.
        case [b"ZADD" | b"ZINCRBY" as name, key, b"0x10", member]:
            return [name, key, b"16", member]
        # Unlike Redis, Valkey refuses a bound of scores that begins with a space.
        case _ if b" 1" in command[score_bounds(command)]:
            bounds = score_bounds(command)
            trimmed = [bound.replace(b" 1", b"1") for bound in command[bounds]]
            return rephrase([*command[: bounds.start], *trimmed, *command[bounds.stop :]])
        # A negative offset selects nothing, but Valkey counts it from the end of a large sorted set.
        case [name, *_] if name.startswith((b"ZRANGE", b"ZREVRANGE")) and b"LIMIT" in command[:-2]:
            at = command.index(b"LIMIT") + 1
            if re.fullmatch(rb"-[1-9]\d{0,17}", command[at]):
                return [*command[:at], b"1000000", *command[at + 1 :]]
    return command


def score_bounds(command: Command) -> slice:
    """Where a command has the bounds of a range of scores."""
    if command[0] == b"ZCOUNT" or any(word.endswith(b"BYSCORE") for word in command):
        return slice(3, 5) if command[0] == b"ZRANGESTORE" else slice(2, 4)
    return slice(0, 0)


def restore_get(command: Command, reply: Reply, protocol: int) -> Reply:
    """The reply to a SET whose GET `rephrase` has dropped. It succeeds only on a missing key."""
    if reply == Reply("+", b"OK") and rephrase(command) == command[:-1]:
        return Reply("_" if protocol == 3 else "$-1")
    return reply


def correct(redis: Connection, command: Command, expected: Reply, got: Reply) -> Reply:
    """The right reply to the command that Redis has just answered with `expected`."""
    match command:
        case [b"GEORADIUS" | b"GEORADIUS_RO", _, _, latitude, radius, unit, *_]:
            if expected.kind == "*":
                degrees = math.degrees(float(radius) * METERS[unit] / EARTH_RADIUS)
                if abs(float(latitude)) + degrees > 90:
                    return search_exhaustively(redis, command)
        case [b"XINFO", b"STREAM" | b"GROUPS", key, *_]:
            return with_counted_lags(redis, key, expected, got)
        case [b"INCRBYFLOAT", key, _] if expected.kind == got.kind == "$":
            exact = Fraction(got.data.decode())
            rounded = Fraction(expected.data.decode())
            if abs(exact) >= 2**53 and exact != rounded and to_long_double(exact) == rounded:
                redis.call([b"SET", key, got.data, b"KEEPTTL"])
                return got
    return expected


def with_counted_lags(redis: Connection, key: bytes, expected: Reply, got: Reply) -> Reply:
    """Has Valkey count a group's unread entries if the lags differ: its own includes removed ones."""
    if len(expected.items) != len(got.items):
        return expected
    items = [with_counted_lags(redis, key, *pair) for pair in zip(expected.items, got.items)]
    names = [item.data for item in items[::2]]
    if b"lag" in names and items[at := 2 * names.index(b"lag") + 1] != got.items[at]:
        last = items[2 * names.index(b"last-delivered-id") + 1].data
        unread = redis.call([b"XRANGE", key, b"(" + last, b"+"])
        items[at] = Reply(":", b"%d" % len(unread.items))
    return expected._replace(items=tuple(items))


def search_exhaustively(redis: Connection, command: Command) -> Reply:
    """Has Redis measure the distance to every member: its bounding box is wrong around a pole."""
    name, key, longitude, latitude, radius, unit, *options = command
    everywhere = [longitude, latitude, b"%d" % (4 * EARTH_RADIUS / METERS[unit]), unit]
    redis.call([b"GEORADIUS", key, *everywhere, b"STOREDIST", SCRATCH])
    redis.call([b"ZREMRANGEBYSCORE", SCRATCH, b"(" + radius, b"+inf"])
    redis.call([b"ZINTERSTORE", SCRATCH, b"2", key, SCRATCH, b"WEIGHTS", b"1", b"0"])
    reply = redis.call([name, SCRATCH, *everywhere, *options])
    redis.call([b"DEL", SCRATCH])
    return reply


def to_long_double(number: Fraction) -> Fraction:
    """Rounds a large number to the 64 significant bits in which Redis adds."""
    unit = Fraction(2) ** (int(number).bit_length() - 64)
    return round(number / unit) * unit
