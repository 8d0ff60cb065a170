"""Adds numbers to a set through redis-py's Sentinel client, and prints the acknowledged ones."""

import itertools
import sys
import time

import redis

addresses = [("127.0.0.1", int(port)) for port in sys.argv[1:]]
master = redis.Sentinel(addresses).master_for("mymaster")  # type: ignore[no-untyped-call]
for number in itertools.count():
    try:
        master.sadd("sentinel.py", number)
        print(number, flush=True)
    except redis.RedisError as error:
        print(error, file=sys.stderr)
    time.sleep(0.01)
