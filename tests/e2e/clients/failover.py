"""Adds numbers to a set through a client of redis-py or valkey-glide until it is killed.

Usage: failover.py sentinel|replica|cluster|glide default|timeouts KEY HOST:PORT...

Prints each acknowledged number with the milliseconds since the previous one. `replica` writes as
`sentinel` does, and ends unless a replica then has the number.
"""

import asyncio
import importlib
import itertools
import sys
import time
from collections.abc import Callable
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.exceptions import RedisClusterException
from redis.retry import Retry

KIND, SETTINGS, KEY = sys.argv[1:4]
ADDRESSES = [(host, int(port)) for host, port in (word.split(":") for word in sys.argv[4:])]
HAS_TIMEOUTS = SETTINGS == "timeouts"
TIMEOUTS: dict[str, Any] = (
    {"socket_timeout": 1, "socket_connect_timeout": 1} if HAS_TIMEOUTS else {}
)


def write(add: Callable[[int], object], *errors: type[Exception]) -> None:
    """Goes on with the next number after one of `errors`."""
    last = time.monotonic()
    for number in itertools.count():
        try:
            add(number)
        except errors as error:
            print(f"{KEY}: {type(error).__name__}: {error}", file=sys.stderr)
        else:
            now = time.monotonic()
            print(f"{number} {round((now - last) * 1000)}", flush=True)
            last = now
        time.sleep(0.05)


def sentinel() -> Any:
    """By default, redis-py tries a Sentinel eleven times before it asks the next."""
    options = {**TIMEOUTS, "retry": Retry(NoBackoff(), 0)} if HAS_TIMEOUTS else None
    return redis.Sentinel(ADDRESSES, sentinel_kwargs=options, **TIMEOUTS)  # type: ignore[no-untyped-call]


def use_master() -> None:
    """Writes to the master that the Sentinels name."""
    master = sentinel().master_for("mymaster")
    write(lambda number: master.sadd(KEY, number), redis.RedisError)


def use_replica() -> None:
    """Checks the role as well, because `slave_for` falls back to the master."""
    master, replica = sentinel().master_for("mymaster"), sentinel().slave_for("mymaster")

    def add(number: int) -> None:
        master.sadd(KEY, number)
        assert replica.sismember(KEY, number)
        assert replica.role()[0] == b"slave"

    write(add)


def use_cluster() -> None:
    """Writes through redis-py's cluster client."""
    nodes = [ClusterNode(host, port) for host, port in ADDRESSES]  # type: ignore[no-untyped-call]
    client = RedisCluster(startup_nodes=nodes, **TIMEOUTS)
    write(lambda number: client.sadd(KEY, number), redis.RedisError, RedisClusterException)


def use_glide() -> None:
    """A timeout does not make valkey-glide read the topology, which it checks once a minute."""
    # The other clients run without this library, and so does the type check.
    glide = importlib.import_module("glide")
    options = {"periodic_checks": glide.PeriodicChecksManualInterval(1)} if HAS_TIMEOUTS else {}
    nodes = [glide.NodeAddress(host, port) for host, port in ADDRESSES]
    configuration = glide.GlideClusterClientConfiguration(nodes, **options)
    glide.Logger.set_logger_config(glide.LogLevel.OFF)
    run = asyncio.new_event_loop().run_until_complete
    client = run(glide.GlideClusterClient.create(configuration))
    write(lambda number: run(client.sadd(KEY, [str(number)])), glide.GlideError)


if __name__ == "__main__":
    USES = {
        "sentinel": use_master,
        "replica": use_replica,
        "cluster": use_cluster,
        "glide": use_glide,
    }
    USES[KIND]()
