"""redis-py, Django's cache and django-redis with default settings. Arguments: three nodes' ports."""

import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

import redis
from django.conf import settings
from django.core.cache import caches

PORTS = [int(port) for port in sys.argv[1:]]
BACKENDS = {
    "django": "django.core.cache.backends.redis.RedisCache",
    "django-redis": "django_redis.cache.RedisCache",
}
settings.configure(
    CACHES={
        f"{name}{node}": {"BACKEND": backend, "LOCATION": f"redis://127.0.0.1:{port}/1"}
        for name, backend in BACKENDS.items()
        for node, port in enumerate(PORTS)
    }
)


def concurrently(times, work):
    """Calls `work` with each node's index in turn, from eight threads."""
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(work, (n % len(PORTS) for n in range(times))))


class RedisPy(unittest.TestCase):
    def setUp(self):
        self.nodes = [redis.Redis("127.0.0.1", port) for port in PORTS]
        self.nodes[0].flushdb()

    def test_a_pipeline_spans_types(self):
        pipe = self.nodes[0].pipeline()
        pipe.set("s", 1).incr("s").hset("h", mapping={"a": 1}).hgetall("h")
        pipe.rpush("l", "a", "b").lpop("l").sadd("t", "a").smembers("t")
        pipe.zadd("z", {"a": 1.5}).zscore("z", "a").xadd("x", {"a": 1}, id="1-1").expire("h", 100)
        expected = [True, 2, 1, {b"a": b"1"}, 2, b"a", 1, {b"a"}, 1, 1.5, b"1-1", True]
        self.assertEqual(pipe.execute(), expected)
        self.assertEqual(self.nodes[1].xrange("x"), [(b"1-1", {b"a": b"1"})])

    def test_a_transaction_retries_when_a_watched_hash_changes(self):
        def increment(pipe):
            value = int(pipe.hget("h", "n") or 0)
            pipe.multi()
            pipe.hset("h", "n", value + 1)

        concurrently(40, lambda node: self.nodes[node].transaction(increment, "h"))
        self.assertEqual(self.nodes[0].hget("h", "n"), b"40")

    def test_a_lock_excludes_and_is_extended_and_released(self):
        lock, rival = (node.lock("lock", timeout=100) for node in self.nodes[:2])
        self.assertTrue(lock.acquire())
        self.assertFalse(rival.acquire(blocking=False))
        lock.extend(1000)
        self.assertGreater(self.nodes[2].ttl("lock"), 1000)
        lock.release()
        self.assertTrue(rival.acquire(blocking=False))
        self.nodes[2].set("lock", "stolen")
        self.assertRaises(redis.exceptions.LockNotOwnedError, rival.release)

    def test_a_lock_protects_a_counter(self):
        def increment(node):
            client = self.nodes[node]
            with client.lock("lock"):
                client.set("n", int(client.get("n") or 0) + 1)

        concurrently(24, increment)
        self.assertEqual(self.nodes[0].get("n"), b"24")

    def test_messages_reach_subscribers_of_other_nodes_in_order(self):
        with self.nodes[0].pubsub() as channel, self.nodes[1].pubsub() as pattern:
            channel.subscribe("news")
            pattern.psubscribe("n*")
            for subscriber in channel, pattern:
                self.assertIn("subscribe", subscriber.get_message(timeout=30)["type"])
            self.assertEqual([self.nodes[2].publish("news", n) for n in range(20)], [2] * 20)
            for subscriber in channel, pattern:
                received = [int(subscriber.get_message(timeout=30)["data"]) for _ in range(20)]
                self.assertEqual(received, list(range(20)))


class Django(unittest.TestCase):
    backend = "django"

    def cache(self, node):
        return caches[f"{self.backend}{node}"]

    def setUp(self):
        self.cache(0).clear()

    def test_values_are_shared_between_nodes(self):
        one, other = self.cache(0), self.cache(1)
        one.set("a", {"x": [1]})
        self.assertEqual(other.get("a"), {"x": [1]})
        self.assertFalse(other.add("a", 2))
        one.set_many({"b": 2, "c": "3"})
        self.assertEqual(other.get_many(["b", "c", "d"]), {"b": 2, "c": "3"})
        self.assertTrue(one.touch("b", None))
        self.assertEqual(one.get_or_set("d", 4), 4)
        self.assertEqual(other.incr_version("d"), 2)
        other.delete_many(["a", "b"])
        self.assertEqual([one.has_key(key) for key in "abcd"], [False, False, True, False])
        self.assertRaises(ValueError, one.incr, "a")

    def test_concurrent_increments_all_count(self):
        self.cache(0).set("n", 0)
        counts = concurrently(200, lambda node: self.cache(node).incr("n"))
        self.assertEqual(sorted(counts), list(range(1, 201)))


class DjangoRedis(Django):
    backend = "django-redis"

    def test_locks_patterns_and_sets(self):
        one, other = self.cache(0), self.cache(1)
        with one.lock("lock"):
            self.assertFalse(other.lock("lock").acquire(blocking=False))
        one.set_many({"page:1": 1, "page:2": 2, "user": 3})
        self.assertEqual(other.delete_pattern("page:*"), 2)
        self.assertEqual(one.keys("*"), ["user"])
        one.sadd("tags", "a", "b")
        self.assertEqual(other.smembers("tags"), {"a", "b"})


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
