"""Features that the differential test cannot compare. Arguments: three nodes' ports."""

import sys
import time
import unittest

import redis

PORTS = [int(port) for port in sys.argv[1:]]


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


def connect(node=0, db=0):
    return redis.Redis("127.0.0.1", PORTS[node], db, decode_responses=True, socket_timeout=60)


def total(field):
    return sum(connect(node).info()[field] for node in range(len(set(PORTS))))


class Raw:
    """A RESP2 connection whose replies are read separately from its commands."""

    def __init__(self, node):
        options = {"protocol": 2, "decode_responses": True, "socket_timeout": 60}
        self.connection = redis.Connection("127.0.0.1", PORTS[node], **options)
        self.send = self.connection.send_command
        self.read = self.connection.read_response

    def __call__(self, *words):
        self.send(*words)
        return self.read()


class Case(unittest.TestCase):
    def setUp(self):
        self.redis = connect()
        self.run_command = Raw(0)
        self.redis.flushall()


class FieldExpiry(Case):
    def test_fields_expire_unread_in_renamed_copied_and_restored_hashes(self):
        fields = [str(n) for n in range(3000)]
        self.redis.hset("{h}0", mapping=dict.fromkeys(fields, "v"))
        self.redis.hset("kept", mapping={"a": 1, "b": 2})
        self.redis.hpexpire("kept", 10, "a")
        with self.redis.pipeline() as pipe:
            pipe.hpexpire("{h}0", 500, *fields).copy("{h}0", "{h}1").rename("{h}0", "{h}2")
            restore = "redis.call('restore', KEYS[2], 0, redis.call('dump', KEYS[1]))"
            pipe.eval(restore, 2, "{h}1", "{h}3").execute()
        until(lambda: self.redis.dbsize() == 1)
        self.assertEqual(self.redis.hgetall("kept"), {"b": "2"})

    def test_fields_are_gone_before_the_sweep(self):
        self.redis.rpush("{h}list", 1)
        for _ in range(5):
            self.run_command("HSET {h}1 f v")
            self.run_command("EXPIRE {h}1 1000")
            self.run_command("HPEXPIRE {h}1 1 FIELDS 1 f")
            until(lambda: not self.redis.hexists("{h}1", "f"))
            self.assertEqual(self.run_command("SORT {h}list GET {h}*->f"), [None])
            self.redis.hset("{h}1", "f", "new")
            self.assertEqual(self.redis.ttl("{h}1"), -1)


class Streams(Case):
    def test_a_blocked_claim_gets_an_entry_that_becomes_idle(self):
        self.run_command("XGROUP CREATE s g $ MKSTREAM")
        self.run_command("XADD s 1-1 f v")
        self.run_command("XREADGROUP GROUP g dead STREAMS s >")
        [[_, [entry]]] = self.run_command("XREADGROUP GROUP g c BLOCK 4900 CLAIM 300 STREAMS s >")
        self.assertEqual((entry[0], entry[3]), ("1-1", 1))


class Functions(Case):
    def test_every_node_calls_the_version_that_was_loaded_last(self):
        for n in range(6):
            code = f"#!lua name=lib\nredis.register_function('f', function() return {n} end)"
            connect(n % 3).function_load(code, replace=True)
            self.assertEqual([connect(node).fcall("f", 0) for node in range(3)], [n] * 3)


class Databases(Case):
    def test_open_connections_see_a_swap(self):
        readers = [connect(node, db) for node in range(3) for db in (0, 4)]
        readers[0].set("k", "zero")
        readers[1].set("k", "four")
        for values in (["zero", "four"], ["four", "zero"]):
            self.assertEqual([reader.get("k") for reader in readers], values * 3)
            self.redis.swapdb(0, 4)

    def test_wait_counts_the_replicas_of_a_move(self):
        self.redis.set("k", "v")
        self.assertEqual(self.run_command("MOVE k 4"), 1)
        self.assertEqual(self.run_command("WAIT 2 0"), len(set(PORTS)) - 1)

    def test_a_blocked_command_follows_a_swap(self):
        connect(0, 4).set("k", "v")
        self.run_command.send("BLPOP q 0")
        until(lambda: self.redis.info()["blocked_clients"])
        self.redis.swapdb(0, 4)
        self.addCleanup(self.redis.swapdb, 0, 4)
        self.redis.rpush("q", "job")
        self.assertEqual(self.run_command.read(), ["q", "job"])

    def test_a_refused_move_keeps_the_key(self):
        full = connect(1, 5)
        full.set("k", "x" * 1000)
        full.config_set("maxmemory", 1)
        self.addCleanup(full.config_set, "maxmemory", 0)
        self.redis.rpush("{k}list", *range(5000))
        with self.assertRaises(redis.OutOfMemoryError):
            self.redis.move("{k}list", 5)
        self.assertTrue(self.redis.move("{k}list", 4))
        self.assertEqual((self.redis.dbsize(), connect(2, 4).llen("{k}list")), (0, 5000))


class Eviction(Case):
    def limit(self, policy):
        self.redis.config_set("maxmemory", "1mb", "maxmemory-policy", policy)
        self.addCleanup(self.redis.config_set, "maxmemory", 0, "maxmemory-policy", "noeviction")

    def fill(self, **expiry):
        """Writes five times the limit, and keeps reading one key."""
        with connect(1).pipeline(transaction=False) as pipe:
            for n in range(5000):
                pipe.set(n, "x" * 1000, **expiry)
                if n % 50 == 49:
                    pipe.get("hot").execute()

    def test_the_default_refuses_writes_and_keeps_the_keys(self):
        self.redis.set("old", 1)
        self.limit("noeviction")
        self.assertRaises(redis.OutOfMemoryError, self.fill)
        self.assertEqual(self.redis.delete("old"), 1)

    def test_a_key_in_use_stays(self):
        for policy in ("allkeys-lru", "allkeys-lfu"):
            evicted = total("evicted_keys")
            self.redis.flushdb()
            self.limit(policy)
            self.redis.set("hot", 1)
            self.fill()
            until(lambda: 500 < self.redis.dbsize() < 1100)
            self.assertEqual(self.redis.get("hot"), "1", policy)
            until(lambda before=evicted: total("evicted_keys") > before + 3800)

    def test_a_value_over_the_limit_evicts_nothing(self):
        self.redis.set("{k}old", 1)
        self.limit("allkeys-lru")
        self.assertRaises(redis.OutOfMemoryError, self.redis.set, "k", "x" * 2_000_000)
        self.assertEqual(self.redis.get("{k}old"), "1")

    def test_writes_that_also_delete_cannot_grow_without_bound(self):
        self.limit("noeviction")
        script = "redis.call('lpush', 'k', 1) redis.call('lpop', 'k') redis.call('set', unpack(ARGV))"
        with self.assertRaises(redis.OutOfMemoryError):
            for n in range(400):
                self.redis.eval(script, 1, "k", f"{{k}}{n}", "x" * 12_000)

    def test_volatile_policies_keep_keys_without_expiry(self):
        self.redis.set("old", 1)
        self.limit("volatile-random")
        self.fill(ex=1000)
        self.assertEqual(self.redis.get("old"), "1")


class Tracking(Case):
    def track(self, *options):
        self.inbox, reader = Raw(1), Raw(1)
        reader("CLIENT TRACKING ON REDIRECT", self.inbox("CLIENT ID"), *options)
        self.inbox("SUBSCRIBE __redis__:invalidate")
        return reader

    def test_writes_and_flushes_on_another_node_invalidate(self):
        reader = self.track()
        for command in ("HSET k f v", "HSET k g v", "HDEL k f", "DEL k"):
            reader("HGETALL k")
            self.run_command(command)
            self.assertEqual(self.inbox.read()[2], ["k"], command)
        reader("GET k")
        self.redis.flushdb()
        self.assertIsNone(self.inbox.read()[2])

    def test_a_key_that_one_transaction_reads_and_writes_is_invalidated(self):
        reader = self.track()
        for command in ("MULTI", "HSET {k}h f v", "GET k", "SET k new", "EXEC"):
            reader(command)
        self.assertEqual(self.inbox.read()[2], ["k"])

    def test_noloop_does_not_take_a_version_that_it_has_read_for_its_own(self):
        reader = self.track("NOLOOP")
        for n in range(50):
            key = f"k{n}"
            reader("HLEN", key)
            self.redis.hset(key, "f", "v")
            lines = f"MULTI\r\nSETNX {key} x\r\nHLEN {key}\r\nEXEC\r\n"
            reader.connection.send_packed_command([lines.encode()])
            self.assertEqual([reader.read() for _ in range(4)][3], [0, 1])
            self.assertEqual(self.inbox.read()[2], [key])

    def test_an_uncovered_read_is_invalidated_twice(self):
        reader = self.track()
        reader("SELECT 13")  # It has no keyspace, and so no feed.
        reader("GET k")
        self.assertEqual([self.inbox.read()[2] for _ in range(2)], [["k"]] * 2)

    def test_xread_without_block_is_cacheable(self):
        reader = self.track()
        reader("XREAD STREAMS s 0")
        reader("GET k")
        for command, key in (("SET k v", "k"), ("XADD s * f v", "s")):
            self.run_command(command)
            self.assertEqual(self.inbox.read()[2], [key])

    def test_optin_tracks_only_the_read_after_caching_yes(self):
        reader = self.track("OPTIN")
        for command in ("GET {k}a", "CLIENT CACHING YES", "GET {k}b"):
            reader(command)
        self.run_command("MSET {k}a 1 {k}b 1")
        self.assertEqual(self.inbox.read()[2], ["{k}b"])

    def test_a_broadcast_names_keys_with_its_prefix_also_when_they_expire(self):
        reader = self.track("BCAST", "PREFIX", "a:")
        self.redis.set("b:1", 1)
        self.run_command("HSETEX a:1 PX 1000 FIELDS 1 f v")
        self.assertEqual([self.inbox.read()[2] for _ in range(2)], [["a:1"]] * 2)
        self.assertEqual(reader("EXISTS a:1"), 0)


class Monitoring(Case):
    def test_monitor_shows_commands_without_passwords(self):
        self.run_command("PING")
        monitor = Raw(0)
        monitor("MONITOR")
        self.run_command("SET k", "a\r\n")
        self.assertTrue(monitor.read().endswith('"SET" "k" "a\\r\\n"'))
        self.assertRaises(redis.RedisError, self.run_command, "AUTH hunter2")
        self.assertNotIn("hunter2", monitor.read())

    def test_a_pause_holds_writes_and_serves_reads(self):
        self.redis.client_pause(60_000, all=False)
        self.run_command.send("SET k v")
        self.assertEqual([self.redis.get("k") for _ in range(50)], [None] * 50)
        self.redis.client_unpause()
        self.assertEqual(self.run_command.read(), "OK")

    def test_a_pause_drops_the_write_of_a_client_that_has_gone(self):
        client = self.run_command("CLIENT ID")
        self.redis.client_pause(120_000, all=False)
        self.addCleanup(self.redis.client_unpause)
        self.run_command.send("SET k v")
        self.run_command.connection.disconnect()
        until(lambda: not self.redis.client_list(client_id=[str(client)]))

    def test_slowlog_names_the_command_and_the_client(self):
        self.run_command("CLIENT SETNAME app")
        self.run_command("CONFIG SET slowlog-log-slower-than 0")
        self.run_command("HSET k f v")
        [entry] = self.run_command("SLOWLOG GET 1")
        self.run_command("CONFIG SET slowlog-log-slower-than 10000")
        self.assertEqual((entry[3][:2], entry[5]), (["HSET", "k"], "app"))

    def test_replies_about_the_node_parse(self):
        self.run_command("SET k v")
        self.assertEqual(self.run_command("WAITAOF 1 0 0")[0], 1)
        self.assertEqual(self.redis.role()[0], "master")
        self.assertGreater(self.redis.lastsave().year, 2020)
        self.assertIn("keys.count", self.redis.memory_stats())
        [name, histogram] = self.run_command("LATENCY HISTOGRAM set")
        self.assertEqual((name, histogram[0]), ("set", "calls"))

    def test_hits_misses_and_expired_keys_are_counted(self):
        fields = ["keyspace_hits", "keyspace_misses", "expired_keys"]
        self.redis.set("s", 1)
        self.redis.hset("h", "f", 1)
        before = [total(field) for field in fields]
        for command in ("GET s", "HGET h g", "GET none", "LLEN none", "MGET s s"):
            for node in range(3):
                Raw(node)(command)
        self.redis.pexpire("s", 1)
        until(lambda: [total(field) - old for field, old in zip(fields, before)] == [12, 6, 1])


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
