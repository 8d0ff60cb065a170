"""Uses redis-py's RedisCluster on the given port until it is killed or a check fails.

Prints a line for each round in which the nodes' SCAN, KEYS and DBSIZE add up exactly.
"""

import itertools
import sys
import time

from redis.backoff import ConstantBackoff
from redis.cluster import RedisCluster
from redis.exceptions import ConnectionError as Disconnected
from redis.retry import Retry

KEYS = sorted(f"py:{number}" for number in range(40))


def adds_up(client: RedisCluster) -> bool:
    """Whether the masters report each key once. A command for a named node is not retried."""
    try:
        scanned = sorted(client.scan_iter("py:*", count=5))
        listed = client.keys(target_nodes=RedisCluster.PRIMARIES)
        size = client.dbsize(target_nodes=RedisCluster.PRIMARIES)
    except Disconnected:
        return False
    return scanned == KEYS and set(KEYS) <= set(listed) and size == len(listed) == len(set(listed))


def main() -> None:
    """Writes and reads all keys, alone and pipelined."""
    client = RedisCluster(
        host="127.0.0.1",
        port=int(sys.argv[1]),
        retry=Retry(ConstantBackoff(0.2), 50),
        decode_responses=True,
    )
    for value in map(str, itertools.count()):
        for key in KEYS:
            client.set(key, value)
        assert client.mget_nonatomic(KEYS) == [value] * len(KEYS)
        if adds_up(client):
            print(value, flush=True)
        time.sleep(0.05)


if __name__ == "__main__":
    main()
