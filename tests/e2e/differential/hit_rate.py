"""Compares the hit rates of redis-server and kvorum as caches of a tenth of the data.

It flushes both servers and changes their eviction settings.
"""

import argparse
import random

from replies import Connection

KEYS = 100_000
VALUE = b"x" * 1000
LIMIT_BYTES = KEYS * len(VALUE) // 10
READS = 600_000
PIPELINE = 100
ZIPF_EXPONENT = 0.99


def hit_rate(server: Connection, keys: list[bytes]) -> float:
    """Reads the keys and stores the missing ones."""
    misses = 0
    for start in range(0, len(keys), PIPELINE):
        batch = keys[start : start + PIPELINE]
        replies = server.pipeline([[b"GET", key] for key in batch])
        missing = [key for key, reply in zip(batch, replies) if reply.data != VALUE]
        for reply in server.pipeline([[b"SET", key, VALUE] for key in missing]):
            assert reply.data == b"OK", reply
        misses += len(missing)
    return 1 - misses / len(keys)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--redis", type=int, required=True, help="port of redis-server")
    parser.add_argument("--kvorum", type=int, required=True, help="port of a kvorum node")
    ports = vars(parser.parse_args())
    weights = [(rank + 1) ** -ZIPF_EXPONENT for rank in range(KEYS)]
    keys = [b"key:%d" % rank for rank in random.Random(1).choices(range(KEYS), weights, k=READS)]
    print("| policy | kvorum | Redis |\n|---|--:|--:|")
    for policy in (b"allkeys-lru", b"allkeys-lfu", b"allkeys-random"):
        rates = {}
        for name, port in ports.items():
            server = Connection(port, 2)
            server.call([b"FLUSHALL"])
            # Redis's limit includes the memory of an empty server.
            used = int(server.call([b"INFO", b"memory"]).data.split(b"used_memory:")[1].split()[0])
            limit = b"%d" % (LIMIT_BYTES + (used if name == "redis" else 0))
            server.call([b"CONFIG", b"SET", b"maxmemory", limit, b"maxmemory-policy", policy])
            hit_rate(server, keys[: READS // 3])
            rates[name] = hit_rate(server, keys[READS // 3 :])
        print(f"| `{policy.decode()}` | {rates['kvorum']:.1%} | {rates['redis']:.1%} |")


if __name__ == "__main__":
    main()
