"""redis-py's ACL methods. Arguments: three nodes' ports; `root` has the password `secret`."""

import sys
import time
import unittest

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

PORTS = [int(port) for port in sys.argv[1:]]


def connect(node, user, password, **options):
    # By default a failed login is retried until the address is throttled.
    options["retry"] = Retry(NoBackoff(), 0)
    return redis.Redis("127.0.0.1", PORTS[node], username=user, password=password, **options)


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


class Acl(unittest.TestCase):
    def test_a_user_is_made_changed_and_removed_through_different_nodes(self):
        for protocol in (2, 3):
            with self.subTest(protocol=protocol):
                self.manage(f"app{protocol}", protocol)

    def test_monitor_functions_and_tracking_obey_permissions(self):
        root = connect(0, "root", "secret")
        rules = {"categories": ["+@all", "-@admin"], "keys": ["own:*"], "channels": ["*"]}
        root.acl_setuser("tenant", enabled=True, passwords=["+" + "p" * 20], **rules)
        self.addCleanup(root.acl_deluser, "tenant")
        tenant = connect(0, "tenant", "p" * 20, protocol=2, single_connection_client=True)
        body = "function(_, names) return redis.call('get', names[1]) end"
        library = f"#!lua name=lib\nredis.register_function('read', {body})"
        root.function_load(library)
        self.assertIsNone(tenant.fcall("read", 0, "own:1"))
        self.assertRaises(redis.ResponseError, tenant.fcall, "read", 0, "other")
        for line in ("MONITOR", "FUNCTION FLUSH", "SWAPDB 0 2", "MOVE other 2", "CLIENT PAUSE 1"):
            self.assertRaises(redis.exceptions.NoPermissionError, tenant.execute_command, line)

        tenant.client_tracking_on(tenant.client_id(), bcast=True)
        tenant.execute_command("SUBSCRIBE __redis__:invalidate")
        root.mset({"other{1}": 1, "own:{1}": 1})
        while (keys := tenant.connection.read_response()[2]) is None:
            root.mset({"other{1}": 1, "own:{1}": 1})
        self.assertEqual(keys, [b"own:{1}"])

    def manage(self, name, protocol):
        options = {"protocol": protocol, "decode_responses": True}
        roots = [connect(node, "root", "secret", **options) for node in range(3)]
        password = roots[0].acl_genpass()
        rules = {"categories": ["+@all", "-@dangerous"], "keys": ["app:*"], "channels": ["app.*"]}
        roots[0].acl_setuser(name, enabled=True, passwords=[f"+{password}"], **rules)
        # The next change builds on this one, whether or not its node has heard of it.
        roots[1].acl_setuser(name, enabled=True, commands=["-incrby"])
        described = roots[1].acl_getuser(name)
        self.assertEqual(described["keys"], ["~app:*"])
        self.assertEqual(described["categories"], ["+@all", "-@dangerous"])
        self.assertEqual(described["commands"], ["-incrby"])
        line = f"user {name} on ~app:* &app.* +@all -@dangerous -incrby"
        until(lambda: all(line in root.acl_list() for root in roots))

        # At least two of the nodes send their scripts to a leader elsewhere.
        apps = [connect(node, name, password, **options) for node in range(3)]
        for root, app in zip(roots, apps):
            root.acl_log_reset()
            self.assertEqual(app.acl_whoami(), name)
            self.assertTrue(app.set("app:1", "1"))
            self.assertEqual(app.eval("return redis.call('get', KEYS[1])", 1, "app:1"), "1")
            with self.assertRaisesRegex(redis.ResponseError, "no permissions to run"):
                app.eval("return redis.call('incrby', KEYS[1], 1)", 1, "app:1")
            for denied, arguments in ((app.keys, ()), (app.flushdb, ()), (app.publish, ("app:1", "x"))):
                self.assertRaises(redis.exceptions.NoPermissionError, denied, *arguments)
            for _ in range(2):
                self.assertRaises(redis.exceptions.NoPermissionError, app.get, "other")
            [entry] = root.acl_log(1)
            self.assertEqual([entry[field] for field in ("reason", "object")], ["key", "other"])
            self.assertEqual((int(entry["count"]), entry["username"]), (2, name))
            self.assertIn("127.0.0.1:", str(entry["client-info"]))

        roots[2].execute_command("ACL SETUSER", name, "resetpass", ">new")
        self.assertTrue(connect(2, name, "new").ping())
        self.assertRaises(redis.AuthenticationError, connect(2, name, password).ping)
        self.assertEqual(roots[2].acl_log(1)[0]["reason"], "auth")

        self.assertRaises(redis.ResponseError, roots[0].acl_deluser, name, "root")
        self.assertEqual(roots[0].acl_deluser(name, "nobody"), 1)
        until(lambda: all(root.acl_users() == ["root"] for root in roots))
        for app in apps:
            self.assertRaises(redis.AuthenticationError, app.get, "app:1")


unittest.main(argv=sys.argv[:1])
