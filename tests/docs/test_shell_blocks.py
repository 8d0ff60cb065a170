"""Runs the manual's `sh` blocks in the situations that their pages describe, and checks the effects."""

import json
import os
import re
import shutil
import signal
import tempfile
from pathlib import Path

import pytest
from manual import shell_blocks
from sandbox import Sandbox

BLOCKS = shell_blocks()
# These need a cloud account, a container runtime or systemd. The deployment suites test their files.
DEPLOYMENT = (
    "operating/aws.md#",
    "operating/docker.md#",
    "operating/kubernetes.md#",
    "operating/operator.md#",
    "operating/operations.md#systemd",
)
TESTED = set()


def runs(**sections):
    """Passes the commands of each section to the test, as the argument of that name."""
    TESTED.update(sections.values())
    blocks = [BLOCKS[section] for section in sections.values()]
    return pytest.mark.parametrize(list(sections), [blocks], ids=["manual"])


def needs(program):
    return pytest.mark.skipif(not shutil.which(program), reason=f"{program} is not installed")


@pytest.fixture
def shell():
    with tempfile.TemporaryDirectory(prefix="kvorum-docs-", ignore_cleanup_errors=True) as directory:
        sandbox = Sandbox(Path(directory), Path(os.environ["KVORUM_BIN"]))
        yield sandbox
        sandbox.close()


def start_node(shell, command="kvorum server"):
    shell.start(command)
    shell.until("kvorum put greeting hello")


def members(shell):
    return json.loads(shell.run("kvorum cluster status --output json"))["nodes"]


def test_every_block_has_a_test():
    assert {section for section in BLOCKS if not section.startswith(DEPLOYMENT)} == TESTED


@runs(
    issue="operating/security.md#Certificates",
    rescue="operating/security.md#The users file",
    revoke="operating/security.md#Revoking certificates",
)
def test_rescued_administrator_replaces_a_leaked_key(shell, issue, rescue, revoke):
    def login(name):
        return f"--tls-cert {name}.crt --tls-key {name}.key"

    shell.run(issue)
    users = "/etc/kvorum/kvorum-secrets/users.toml"
    shell.run("mkdir /etc/kvorum/kvorum-secrets")
    shell.run(f"kvorum user add alice --role admin --no-password --users-file {users}")
    shell.env["KVORUM_TLS_CA"] = "kvorum-certs/ca.crt"
    node = login("kvorum-certs/node-1")
    shell.start(f"kvorum server --cluster shop --auth required --users-file {users} {node}")
    shell.until(f"kvorum put greeting hello {login('kvorum-certs/user-alice')}")

    shell.run(f"echo correct-horse-battery | tee password | {rescue}")
    administrator = "export KVORUM_USER=rescue KVORUM_PASSWORD_FILE=password\n"
    shell.until(administrator + "kvorum user list")
    shell.run(administrator + "kvorum role add shop --allow read; kvorum user add ann --role shop --no-password")
    shell.run("kvorum cert issue --user ann; cp -rp kvorum-certs leaked")
    assert shell.run(f"kvorum get greeting {login('leaked/user-ann')}") == "hello"

    shell.run(administrator + revoke)
    assert shell.run(f"kvorum get greeting {login('kvorum-certs/user-ann')}") == "hello"
    assert "NOAUTH" in shell.attempt(f"kvorum get greeting {login('leaked/user-ann')}")[1]
    assert shell.run("sha256sum <leaked/user-ann.key") != shell.run("sha256sum <kvorum-certs/user-ann.key")


@runs(create="operating/regions.md#Replicas", remove="operating/regions.md#Losing a region")
def test_cluster_settles_after_losing_a_region(shell, create, remove):
    regions = dict(enumerate(["eu"] * 3 + ["us"] * 3 + ["ap"] * 3, start=1))
    peers = ",".join(f"{n}=10.0.0.{n}:50051" for n in regions)
    nodes = {
        n: shell.start(f"kvorum server --node-num {n} --peers {peers} --bind 10.0.0.{n} --region {region}", f"db{n}")
        for n, region in regions.items()
    }
    shell.until("kvorum cluster wait")
    shell.run(create)
    shell.run("kvorum keyspace alter carts --regions eu=3,us=3,ap=3")
    for keyspace in ("carts", "orders"):
        shell.until(f"kvorum put greeting hello --keyspace {keyspace}")

    for n in (7, 8, 9):
        shell.kill(nodes[n])
    # The page shows one keyspace and one node, and says to repeat the commands for the others.
    alter, remove_node, wait = remove.splitlines()
    shell.until("kvorum keyspace alter orders --regions eu=2,us=2 --no-wait")
    shell.run(alter)
    for n in (7, 8, 9):
        shell.run(remove_node.replace("7", str(n)))
    assert "the cluster is settled" in shell.run(wait)
    assert [node["id"] for node in members(shell) if node["state"] == "removed"] == [7, 8, 9]
    for keyspace in ("carts", "orders"):
        assert shell.run(f"kvorum get greeting --keyspace {keyspace}") == "hello"


def start_cluster(shell, first):
    """Starts three nodes, given the commands of the first."""
    other = re.sub(r"kvorum bootstrap .*", "", first)
    commands = {n: re.sub(r"(--node-num |--bind 10.0.0.)1", rf"\g<1>{n}", other) for n in (2, 3)}
    nodes = [shell.start(command, f"db{n}") for n, command in {1: first, **commands}.items()]
    shell.until("kvorum cluster wait && kvorum put greeting hello")
    return nodes


@runs(
    first="operating/operations.md#Starting a cluster",
    gateway="operating/operations.md#Gateways",
    add="operating/scaling.md#Adding a node",
)
def test_new_node_and_gateway_serve_the_data(shell, first, gateway, add):
    start_cluster(shell, first)
    shell.run("kvorum keyspace create sharded --partitions 8")
    join, wait = add.splitlines()
    shell.start(join, "db4")
    assert "the cluster is settled" in shell.run(wait)
    assert [node["id"] for node in members(shell) if node["replicas"]] == [1, 2, 3, 4]
    assert shell.run("kvorum get greeting --endpoint 10.0.0.4:50051") == "hello"
    shell.start(gateway, "gateway")
    assert shell.until("kvorum get greeting --endpoint 10.0.0.9:50051") == "hello"


@runs(
    first="operating/operations.md#Starting a cluster",
    recover="operating/recovery.md#Recovering from a lost majority",
)
def test_survivor_serves_after_recovery(shell, first, recover):
    nodes = start_cluster(shell, first)
    survivor = "--endpoint 10.0.0.3:50051"
    shell.until(f"kvorum get greeting --consistency follower {survivor}")
    for node in nodes[:2]:
        shell.kill(node)
    for n in (1, 2):
        shell.until(f"kvorum cluster recover --dry-run {survivor} 2>&1 | grep 'node {n} is removed'")
    # There is no terminal to confirm in.
    shell.run(f"{recover.strip()} --yes")
    shell.until(f"kvorum put other value {survivor}")
    assert shell.run(f"kvorum get greeting {survivor}") == "hello"


@runs(commands="operating/backup.md#Backup and restore")
def test_restore_brings_back_a_deleted_key(shell, commands):
    start_node(shell)
    create, rest = commands.split("\n", 1)
    for _ in range(8):
        shell.run(create)
    shell.run("kvorum del greeting")
    assert "deleted 1 of 8" in shell.run(rest)
    assert shell.run("kvorum get greeting") == "hello"


@needs("minio")
@runs(commands="operating/backup.md#Point-in-time restore")
def test_point_in_time_restore_undoes_a_later_write(shell, commands):
    address = f"127.0.0.1:{shell.free_port()}"
    shell.env |= {
        "AWS_ENDPOINT_URL": f"http://{address}",
        "AWS_ACCESS_KEY_ID": "manual",
        "AWS_SECRET_ACCESS_KEY": "manual-secret",
        "MINIO_ROOT_USER": "manual",
        "MINIO_ROOT_PASSWORD": "manual-secret",
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
        "MINIO_CALLHOME_ENABLE": "off",
    }
    shell.start(f"mkdir -p s3/backups; minio server --quiet --address {address} s3")
    shell.until(f"curl --fail --silent http://{address}/minio/health/cluster")
    start_node(shell)
    follow, listing, restore = commands.splitlines()
    shell.start(follow)
    shell.until("kvorum backup restore s3://backups/kvorum --replace --dry-run")
    shell.run("kvorum put greeting wanted")
    moment = shell.run("sleep 1; date --utc +%FT%T.%3NZ; sleep 1")
    shell.run("kvorum put greeting mistake")
    restore = re.sub(r"--at \S+", f"--at {moment}", restore)
    shell.until(f"{restore} --dry-run")
    shell.run(listing)
    # There is no terminal to confirm in.
    shell.run(f"{restore} --yes")
    assert shell.run("kvorum get greeting") == "wanted"


@runs(server="operating/security.md#Encryption at rest", backup="operating/backup.md#Encryption")
def test_encrypted_node_is_backed_up_only_with_a_key(shell, server, backup):
    start_node(shell, server)
    assert "--key-file" in shell.attempt("kvorum backup create plaintext")[1]
    shell.run(backup)
    shell.run("kvorum del greeting; kvorum backup restore /var/backups/kvorum --key-file backup.key")
    assert shell.run("kvorum get greeting") == "hello"


@runs(application="using/redis.md#Connecting to a secure cluster", prometheus="operating/monitoring.md#Monitoring")
def test_application_and_prometheus_log_in(shell, application, prometheus):
    shell.run("kvorum init --nodes 1 --hosts db1.example.org --node 1 --secure yes --yes")
    shell.env |= {"KVORUM_TLS_CA": "kvorum-secrets/ca.crt", "KVORUM_TOKEN_FILE": "kvorum-secrets/token"}
    shell.env["KVORUM_ENDPOINT"] = shell.localize("db1.example.org:50051")
    start_node(shell, "kvorum server --config *.toml --bind 10.0.0.1")
    outputs = [shell.run(f"<<<correct-horse-battery {command}") for command in application.splitlines()]
    assert outputs[-1] == "hello"

    shell.run(prometheus)
    scrape = "curl --fail --silent --show-error --cacert kvorum-secrets/ca.crt https://db1.example.org:8001/metrics"
    assert "error: 401" in shell.attempt(scrape)[1]
    assert "# TYPE kvorum_" in shell.run(f'{scrape} --oauth2-bearer "$(cat prometheus.token)"')


@runs(
    live="using/migration.md#From Redis",
    rdb="using/migration.md#Databases above 15",
    export="using/migration.md#To Redis",
)
def test_import_copies_a_server_and_a_dump(shell, live, rdb, export):
    start_node(shell)
    port = shell.free_port()
    shell.start(f"redis-server --bind 127.0.0.1 --port {port} --databases 32")
    redis = f"redis-cli -p {port}"
    shell.until(f"{redis} set live 1")
    shell.run(live.replace("6379", str(port)))
    assert shell.run("kvorum get live") == "1"

    shell.run(f"{redis} set low 2; {redis} -n 20 set high 3; {redis} save")
    shell.run(rdb)
    assert shell.run("kvorum get low") == "2"
    assert shell.run("kvorum get high --keyspace reports") == "3"

    shell.run(export)
    assert "3 keys read" in shell.run("redis-check-rdb dump.rdb")


@runs(
    check="using/cutover.md#Check",
    follow="using/cutover.md#Follow",
    verify="using/cutover.md#Cut over",
    back="using/cutover.md#Keep a way back",
    mirror="using/cutover.md#Where replication is forbidden",
)
def test_cutover_and_rollback(shell, check, follow, verify, back, mirror):
    start_node(shell)
    shell.run("kvorum del greeting")
    port = shell.free_port()
    shell.start(f"redis-server --bind 127.0.0.1 --port {port} --repl-diskless-sync-delay 0")
    redis = f"redis-cli -p {port}"
    shell.until(f"{redis} set visits 1")

    def follow_during(script, write):
        process = shell.start(script.replace("6379", str(port)))
        shell.until(f"grep following: {shell.logs[process]}")
        shell.run(write)
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 0
        assert "no longer written to" in shell.logs[process].read_text()

    shell.run(check.replace("6379", str(port)))
    follow_during(follow, f"{redis} incr visits")
    assert shell.run(verify.replace("6379", str(port))) == "equal: 1 key, different: 0"
    follow_during(back, "kvorum put visits 3")
    assert shell.run(f"{redis} get visits") == "3"
    shell.run(f"{redis} rename visits total")
    shell.run(mirror.replace("6379", str(port)))
    assert shell.run("kvorum get total") == "3"
    assert shell.attempt("kvorum get visits")[0] != 0


@needs("grpcurl")
@runs(get="using/grpc.md#gRPC")
def test_grpcurl_reads_a_key(shell, get):
    start_node(shell)
    assert '"aGVsbG8="' in shell.run(get)
