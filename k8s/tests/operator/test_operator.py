"""The operator's scenarios. Each starts and ends with three nodes, and all run under one load."""

import base64
import contextlib
import functools
import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

from container import IPV6_ONLY, Image
from control_plane import ApiError, ControlPlane, run, tool, until
from machines import REGION, ZONE, ZONES, Machines
from metrics_api import MetricsApi
from workload import Client, Load

CORE = "/api/v1/namespaces/kv"
APPS = "/apis/apps/v1/namespaces/kv"
CUSTOM = "/apis/kvorum.io/v1alpha1/namespaces/kv"
BUDGET = "/apis/policy/v1/namespaces/kv/poddisruptionbudgets/kv"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/kv/networkpolicies"
LEASE = "/apis/coordination.k8s.io/v1/namespaces/operator/leases/kvorum-operator"
CLUSTER, KEYSPACE, REBALANCE = "KvorumCluster", "KvorumKeyspace", "KeyspaceRebalance"
SETTINGS = {"segment_size": "4MiB", "max_value": "64KiB", "log_format": "text", "background_rate": "1MiB"}
SPEC = {"image": "kvorum:old", "storage": {"size": "1Gi"}, "partitions": 16, "settings": SETTINGS}
CHART = "deploy/helm/kvorum-operator"
MEMORY_LIMIT_MIB = 64
NAMESPACE_NAME = "kubernetes.io/metadata.name"


def path(kind, name=""):
    return f"{CUSTOM}/{kind.lower()}s/{name}".rstrip("/")


def create(kind, resource, **spec):
    body = {"apiVersion": "kvorum.io/v1alpha1", "kind": kind, "metadata": {"name": resource}, "spec": spec}
    api.request("POST", path(kind), body)


def change(kind=CLUSTER, name="kv", **spec):
    api.request("PATCH", path(kind, name), {"spec": spec})


def delete(kind, name):
    api.request("DELETE", path(kind, name))
    until(f"{name} is deleted", lambda: not api.get(path(kind, name)))


def scale(replicas, name="kv"):
    run(tool("kubectl"), "--namespace=kv", "scale", "kvorumcluster", name, f"--replicas={replicas}")


def expect(type_, reason, text="", kind=CLUSTER, name="kv"):
    """Waits for a condition about the current generation, and returns the status."""

    def reached():
        resource = api.request("GET", path(kind, name))
        wanted = (type_, reason, resource["metadata"]["generation"])
        for one in resource.get("status", {}).get("conditions", []):
            if (one["type"], one["reason"], one["observedGeneration"]) == wanted and text in one["message"]:
                return resource["status"]
        return None

    return until(f"{name} has {type_}: {reason} {text}", reached)


def stable(count=3, name="kv"):
    """Waits until a cluster rests with this many nodes, and returns their numbers."""

    def reached():
        status = expect("Progressing", "Stable", name=name)
        counts = {status[key] for key in ["replicas", "readyReplicas", "updatedReplicas"]}
        return counts == {count} and status["nodes"]

    return until(f"{name} has {count} nodes", reached)


def members(of=None):
    nodes = (of or client).get("/v1/cluster/rebalance?linearizable=true")["nodes"]
    return {node["id"]: node for node in nodes if node["state"] != "removed"}


def draining(nodes):
    return [number for number, node in nodes.items() if node["state"] == "draining" and not node["vacant"]]


def objects(collection, cluster="kv", component="node"):
    selector = f"labelSelector=kvorum.io/cluster={cluster},app.kubernetes.io/component={component}"
    return {one["metadata"]["name"]: one for one in api.items(f"{collection}?{selector}")}


def uids(collection=f"{CORE}/pods"):
    return {name: one["metadata"]["uid"] for name, one in objects(collection).items()}


def keyspaces():
    return {one["name"]: one for one in client.get("/v1/keyspaces")["keyspaces"]}


def leader():
    holder = api.request("GET", LEASE)["spec"].get("holderIdentity")
    return holder and machines.runner(holder.split("_")[0])


def operators():
    return [runner for runner in machines.runners.values() if runner.namespace == "operator"]


def run_operators(replicas):
    deployment = "/apis/apps/v1/namespaces/operator/deployments/kvorum-operator"
    api.request("PATCH", deployment, {"spec": {"replicas": replicas}})
    until("the operators", lambda: len(api.items("/api/v1/namespaces/operator/pods")) == replicas)


def deletes_data(kind, name):
    conditions = api.request("GET", path(kind, name))["status"]["conditions"]
    return any(one["type"] == "DeletesData" for one in conditions)


def records(component="deletion"):
    return objects(f"{CORE}/configmaps", component=component)


def rejected(text, action, status=422):
    try:
        action()
    except ApiError as error:
        assert error.status == status and text in str(error), error
    else:
        raise AssertionError(f"accepted, but expected {text}")


@contextlib.contextmanager
def watching(sample):
    """Collects samples in the background."""
    samples, done = [], threading.Event()

    def collect():
        while not done.wait(0.25):
            samples.append(sample())
        samples.append(sample())
        done.clear()

    thread = threading.Thread(target=collect, daemon=True)
    thread.start()
    yield samples
    done.set()
    thread.join()
    assert not done.is_set(), "the sampling failed"


@contextlib.contextmanager
def one_drain_at_a_time():
    own = Client(api, "kv")
    with watching(lambda: len(draining(members(own)))) as samples:
        yield
    assert max(samples) <= 1, samples


@contextlib.contextmanager
def one_pod_at_a_time():
    def serving():
        runners = [machines.runner(name) for name in names]
        return sum(runner.ready and not runner.deleted.is_set() for runner in runners)

    names = list(uids())
    with watching(serving) as samples:
        yield
    assert min(samples) == len(names) - 1, samples


def allows_one_eviction():
    until("one eviction is allowed", lambda: api.request("GET", BUDGET)["status"]["disruptionsAllowed"] == 1)


def evict(pod):
    """Whether the budget grants an eviction."""
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
    try:
        api.request("POST", f"{CORE}/pods/{pod}/eviction", eviction)
    except ApiError as error:
        assert error.status == 429, error
        return False
    return True


def admitted(source, port, protocol="TCP"):
    """Whether the NetworkPolicy lets a pod, given by its metadata, reach a node. Nothing here enforces it."""

    def selects(selector, labels):
        return selector.get("matchLabels", {}).items() <= labels.items()

    def is_source(peer):
        scope = peer.get("namespaceSelector", {"matchLabels": {NAMESPACE_NAME: "kv"}})
        in_scope = selects(scope, {NAMESPACE_NAME: source["namespace"]})
        return in_scope and selects(peer.get("podSelector", {}), source["labels"])

    def admits(rule):
        has_port = not rule.get("ports") or {"port": port, "protocol": protocol} in rule["ports"]
        return has_port and (not rule.get("from") or any(map(is_source, rule["from"])))

    policy = api.request("GET", f"{POLICIES}/kv")["spec"]
    assert all(selects(policy["podSelector"], pod["metadata"]["labels"]) for pod in objects(f"{CORE}/pods").values())
    return any(map(admits, policy["ingress"]))


def lose_volume(cluster, node):
    """Kills a node, destroys its volume, and waits until it is back on a new one."""
    claim, pod = f"{CORE}/persistentvolumeclaims/data-{cluster}-{node}", f"{cluster}-{node}-0"
    old = machines.runner(pod)
    volume = api.request("GET", claim)["spec"]["volumeName"]
    old.process.kill()
    old.process.wait()
    machines.destroy_volume(volume)
    until("a new pod is ready", lambda: machines.runner(pod) is not old and machines.runner(pod).ready)
    assert api.request("GET", claim)["spec"]["volumeName"] != volume


def install():
    """the chart installs, one replica leads, and its account can do no more than it must"""
    for name in ["kv", "operator"]:
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    run(
        tool("helm"),
        "install",
        "kvorum-operator",
        CHART,
        "--namespace=operator",
        "--set=namespaces={kv},image.tag=test",
    )
    for overlap in ["namespaces={default,kv}", "allNamespaces=true"]:
        second = [tool("helm"), "install", "second", CHART, "--namespace=default", f"--set={overlap}"]
        refusal = subprocess.run(second, capture_output=True, text=True, check=False)
        assert refusal.returncode and "already manages kv" in refusal.stderr, refusal
    run(tool("helm"), "upgrade", "kvorum-operator", CHART, "--namespace=operator", "--reuse-values")
    run(tool("helm"), "install", "second", CHART, "--namespace=default", "--dry-run=server")
    example = [tool("kubectl"), "apply", "--namespace=kv", "--dry-run=server", f"--filename={CHART}/example.yaml"]
    assert run(*example).count("created") == 3
    until("a leader", leader)
    until(
        "a standby", lambda: sum(one.log.exists() and "waiting for" in one.log.read_text() for one in operators()) == 2
    )
    assert sum("acquired the lease" in one.log.read_text() for one in operators()) == 1
    account = "--as=system:serviceaccount:operator:kvorum-operator"
    for denied in ["list secrets -n kv", "get secrets -n default", "delete kvorumclusters -n kv", "patch nodes"]:
        answer = subprocess.run(
            [tool("kubectl"), "auth", "can-i", account, *denied.split()], capture_output=True, check=False
        )
        assert answer.stdout == b"no\n", (denied, answer)


def bootstrap():
    """a cluster bootstraps after a wrong image, with a node in each zone"""
    global client, load
    create(CLUSTER, "kv", **SPEC | {"image": "kvorum:missing"}, zones=ZONES)
    create(KEYSPACE, "sessions", cluster="kv", mode="eventual", partitions=16)
    expect("Progressing", "Bootstrapping", "ErrImagePull")
    expect("Ready", "ClusterUnavailable", kind=KEYSPACE, name="sessions")
    change(image=SPEC["image"])
    assert stable() == [1, 2, 3]
    expect("Ready", "Serving")
    expect("Ready", "Ready", kind=KEYSPACE, name="sessions")
    client = Client(api, "kv")
    assert [node["zone"] for node in members().values()] == ZONES
    assert keyspaces()["default"]["partitions"] == 16
    allows_one_eviction()
    load = Load(Client(api, "kv"), ["default", "sessions"])
    # With the low background rate, this makes a drain last long enough to be interrupted.
    for _ in range(256):
        load.write("sessions", 32 << 10)
    load.start()


def invalid():
    """invalid specs are rejected or reported, and no pod is touched"""
    before = uids()
    rejected("replicas", lambda: change(replicas=0))
    rejected("replicas", lambda: api.request("PATCH", path(CLUSTER, "kv") + "/scale", {"spec": {"replicas": 101}}))
    rejected("power of two", lambda: change(partitions=24))
    rejected("merged", lambda: change(partitions=8))
    rejected("storage.size", lambda: change(storage={"size": "much"}))
    rejected("at least 1Gi", lambda: change(storage={"size": 5}))
    rejected("DNS label", lambda: create(CLUSTER, "a.b", **SPEC))
    rejected("not both", lambda: create(KEYSPACE, "x", cluster="kv", replicationFactor=3, regions={"eu": 3}))
    rejected("immutable", lambda: change(KEYSPACE, "sessions", cluster="other"))
    rejected("need a node", lambda: create(REBALANCE, "x", cluster="kv", action="Drain"))
    for bad, undo, text in [
        ({"settings": {"peers": "a:1"}}, {"settings": {"peers": None}}, "managed by the operator"),
        ({"settings": {"index_limit": "much"}}, {"settings": {"index_limit": None}}, "exit code"),
        (
            {"image": "kvorum:missing"},
            {"image": api.request("GET", path(CLUSTER, "kv"))["spec"]["image"]},
            "ErrImagePull",
        ),
        ({"security": {"caSecretName": "missing"}}, {"security": None}, "Secret missing"),
        ({"resources": {"requests": {"cpu": 2}, "limits": {"cpu": 1}}}, {"resources": None}, "cpu limit"),
    ]:
        change(**bad)
        expect("SpecValid", "InvalidSpec", text)
        change(**undo)
        stable()
    create(CLUSTER, "kv-nodes", **SPEC)
    expect("SpecValid", "InvalidSpec", "not part of this cluster", name="kv-nodes")
    delete(CLUSTER, "kv-nodes")
    assert uids() == before


def evictions():
    """while an evicted pod cannot be created again, the budget refuses every further eviction"""
    first, *others = uids()
    quota = f"{CORE}/resourcequotas"
    api.request("POST", quota, {"metadata": {"name": "none"}, "spec": {"hard": {"pods": "0"}}})
    until("the quota counts", lambda: api.request("GET", f"{quota}/none")["status"].get("used"))
    allows_one_eviction()
    assert evict(first)
    until("the budget misses the pod", lambda: api.request("GET", BUDGET)["status"]["expectedPods"] == 2)
    assert not any(evict(pod) for pod in others)
    api.request("DELETE", f"{quota}/none")
    until("the pod is back", lambda: first in uids() and machines.runner(first).ready)
    stable()
    allows_one_eviction()


def scaling():
    """3 -> 5 -> 3 through the scale subresource, with the operator killed during a drain"""
    first = stable()
    scale(5)
    stable(5)
    allows_one_eviction()
    assert all(node["replicas"] > 0 for node in members().values()) and len(members()) == 5
    with one_drain_at_a_time():
        killed = leader()
        scale(3)
        until("a drain", lambda: draining(members()))
        killed.process.kill()
        assert draining(members())
        transitions = api.request("GET", LEASE)["spec"]["leaseTransitions"]
        assert stable() == first
    assert api.request("GET", LEASE)["spec"]["leaseTransitions"] == transitions + 1
    assert list(members()) == first
    allows_one_eviction()
    until("the claims are gone", lambda: len(uids(f"{CORE}/persistentvolumeclaims")) == 3)
    notes = [event["message"] for event in api.items(f"{CORE}/events?fieldSelector=reason=ScalingIn")]
    assert sum("has left" in note for note in notes) >= 2, notes


def autoscaling():
    """an autoscaler adds nodes with new numbers, and cannot go below the replication factor"""
    metrics = MetricsApi(api)
    metrics.millicores = 2400
    target = {"type": "AverageValue", "averageValue": "500m"}
    spec = {
        "scaleTargetRef": {"apiVersion": "kvorum.io/v1alpha1", "kind": CLUSTER, "name": "kv"},
        "maxReplicas": 5,
        "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
    }
    used = max(node["id"] for node in client.get("/v1/cluster/rebalance")["nodes"])
    autoscalers = "/apis/autoscaling/v2/namespaces/kv/horizontalpodautoscalers"
    api.request("POST", autoscalers, {"metadata": {"name": "kv"}, "spec": spec})
    assert stable(5)[3:] == [used + 1, used + 2]

    def leaders():
        return {one["leader"] for one in client.get("/v1/layout?keyspace=default")["partitions"]}

    # Leadership is transferred after the last move, which the operator does not wait for.
    until("the new nodes lead", lambda: {used + 1, used + 2} <= leaders(), seconds=30)
    with one_drain_at_a_time():
        metrics.millicores = 30
        expect("ScalingLimited", "ReplicationFactor", "cannot scale in to 1")
        stable()
    api.request("DELETE", f"{autoscalers}/kv")
    api.request("DELETE", "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io")
    scale(3)
    expect("ScalingLimited", "NotLimited")


def rebalancing():
    """a scale-in is reversed midway, and KeyspaceRebalance plans, drains, undrains and removes"""
    create(REBALANCE, "refused", cluster="kv", action="Drain", node=stable()[0])
    expect("Complete", "Failed", "replication factor", REBALANCE, "refused")
    scale(4)
    nodes = stable(4)
    scale(3)
    until("a drain", lambda: draining(members()))
    scale(4)
    assert stable(4) == nodes
    assert all(node["state"] == "active" and node["replicas"] > 0 for node in members().values())
    last = nodes[-1]
    create(REBALANCE, "drain", cluster="kv", action="Drain", node=last, dryRun=True)
    assert expect("Complete", "Planned", "", REBALANCE, "drain")["moves"] > 0
    assert members()[last]["state"] == "active"
    change(REBALANCE, "drain", dryRun=False)
    expect("Complete", "Succeeded", "", REBALANCE, "drain")
    assert members()[last]["vacant"]
    for action, node in [("Undrain", {"node": last}), ("Rebalance", {})]:
        create(REBALANCE, action.lower(), cluster="kv", action=action, **node)
        expect("Complete", "Succeeded", "", REBALANCE, action.lower())
    assert members()[last]["replicas"] > 0
    create(REBALANCE, "remove", cluster="kv", action="Remove", node=last)
    expect("Complete", "Succeeded", "", REBALANCE, "remove")
    until("a replacement", lambda: stable(4) == [*nodes[:3], last + 1])
    assert list(objects(f"{CORE}/persistentvolumeclaims", component="retired")) == [f"data-kv-{last}"]
    scale(3)
    stable()


def upgrade():
    """a crashing image stalls at one pod and is rolled back; a good one replaces all, one at a time"""
    before = uids()
    change(gateways={"replicas": 1})
    stable()
    with one_pod_at_a_time():
        change(image="kvorum:crashing")
        expect("Progressing", "Upgrading", "exit code 78")
        time.sleep(10)
        assert len(set(uids().values()) & set(before.values())) == 2
        change(image="kvorum:old")
        level = stable() and expect("Ready", "Serving")["featureLevel"]
        assert len(set(uids().values()) & set(before.values())) == 2
        change(image="kvorum:new")
        stable()
    pods = objects(f"{CORE}/pods") | objects(f"{CORE}/pods", component="gateway")
    live = [pod for pod in pods.values() if "deletionTimestamp" not in pod["metadata"]]
    assert [pod["spec"]["containers"][0]["image"] for pod in live] == ["kvorum:new"] * 4
    assert client.get("/v1/cluster/rebalance")["feature_level"] == level
    change(featureLevel="Raise")
    highest = min(node["max_feature_level"] for node in members().values())
    # A new cluster starts at the highest level of its release.
    assert highest == level
    until("the feature level", lambda: expect("Progressing", "Stable")["featureLevel"] == highest)
    key, value = next(iter(load.ledger.items()))
    assert Client(api, "kv", "kv-gateway").retry("GET", key) == (200, value)
    change(gateways=None)
    until("the gateways are gone", lambda: not objects(f"{APPS}/deployments", component="gateway"))


def volumes():
    """a lost volume is replaced, so are all claims when that is asked at once, and volumes expand"""
    nodes, cluster = stable(), client.get("/v1/cluster/rebalance")["cluster_id"]
    claims = f"{CORE}/persistentvolumeclaims"
    with one_pod_at_a_time():
        lose_volume("kv", nodes[0])
        stable()
        old = set(uids(claims).values())
        rejected("kvorum.io/replace", lambda: api.request("DELETE", f"{claims}/data-kv-{nodes[0]}"), status=403)
        selector = "--selector=kvorum.io/cluster=kv"
        run(tool("kubectl"), "--namespace=kv", "annotate", "pvc", selector, "kvorum.io/replace=true")
        until("new claims", lambda: len(set(uids(claims).values()) - old) == 3)
        assert stable() == nodes
    assert client.get("/v1/cluster/rebalance")["cluster_id"] == cluster
    change(storage={"size": "2Gi"})
    stable()
    assert {one["spec"]["resources"]["requests"]["storage"] for one in objects(claims).values()} == {"2Gi"}
    rejected("shrink", lambda: change(storage={"size": "1Gi"}))


def certificates():
    """reissued certificates reach the nodes without a restart"""
    before = uids()
    change(security={"extraHosts": ["kv.example.org"]})
    outside = Client(api, "kv")
    outside.host = "kv.example.org"
    assert len(members(outside)) == 3
    stable()
    assert uids() == before


def network():
    """the NetworkPolicy closes the ports between nodes, follows the spec, and is never added unasked"""
    before = uids()
    node = next(iter(objects(f"{CORE}/pods").values()))["metadata"]
    operator = api.items("/api/v1/namespaces/operator/pods")[0]["metadata"]
    shop, stranger = ({"namespace": name, "labels": {}} for name in ["shop", "kv"])

    def open_to(source):
        ports = [(6379, "TCP"), (8001, "TCP"), (50051, "TCP"), (51051, "TCP"), (8001, "UDP")]
        return sum(admitted(source, *port) for port in ports)

    assert [open_to(one) for one in [node, operator, shop, stranger]] == [5, 3, 3, 3]
    assert not admitted(stranger, 51051) and not admitted(stranger, 8001, "UDP")
    for clients, ports in [([{"namespaceSelector": {"matchLabels": {NAMESPACE_NAME: "shop"}}}], 3), ([], 0)]:
        change(networkPolicy={"clients": clients})
        stable()
        assert [open_to(one) for one in [node, operator, shop, stranger]] == [5, 1, ports, 0]
        assert admitted(operator, 50051)
    change(networkPolicy={"clients": [{"ipBlock": {"cidr": "nonsense"}}]})
    expect("SpecValid", "InvalidSpec", "nonsense")
    for policy, exists in [({"enabled": False, "clients": None}, False), (None, False), ({}, True), (None, True)]:
        change(networkPolicy=policy)
        stable()
        assert bool(api.get(f"{POLICIES}/kv")) == exists, policy
    assert uids() == before


def backups():
    """a schedule takes encrypted backups, prunes them, and goes with its field"""
    before, batch = uids(), "/apis/batch/v1/namespaces/kv"
    backup = {"schedule": "0 0 29 2 *", "claimName": "archive", "keySecretName": "key", "keep": 2}
    rejected("exactly one", lambda: change(backup={"schedule": "@daily"}))
    rejected("s3.url", lambda: change(backup={"schedule": "@daily", "s3": {"url": "/a", "secretName": "s"}}))
    rejected("keep", lambda: change(backup=backup | {"keep": 0}))
    change(backup=backup | {"schedule": "often"})
    expect("SpecValid", "InvalidSpec", "claim archive")
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    api.request("POST", f"{CORE}/persistentvolumeclaims", {"metadata": {"name": "archive"}, "spec": claim})
    expect("SpecValid", "InvalidSpec", "Secret key")
    key = api.scratch / "backup.key"
    key.write_text(run(new, "key", "new"))
    kubectl = [tool("kubectl"), "--namespace=kv"]
    run(*kubectl, "create", "secret", "generic", "key", f"--from-file={key}")
    expect("SpecValid", "InvalidSpec", "spec.schedule")
    change(backup=backup)
    stable()
    for name in ["first", "second"]:
        run(*kubectl, "create", "job", name, "--from=cronjob/kv-backup")
        run(*kubectl, "wait", "job", name, "--for=condition=Complete", "--timeout=2m")
    change(backup={"schedule": "* * * * *"})
    until("a scheduled run", lambda: sum("succeeded" in job["status"] for job in api.items(f"{batch}/jobs")) >= 3)
    change(backup={"suspend": True})
    until("it is suspended", lambda: api.get(f"{batch}/cronjobs/kv-backup")["spec"]["suspend"])
    until("no run is active", lambda: not api.get(f"{batch}/cronjobs/kv-backup")["status"].get("active"))
    change(backup=None)
    until("the jobs are gone", lambda: not api.items(f"{batch}/cronjobs") and not api.items(f"{batch}/jobs"))
    location = machines.volume(api.get(f"{CORE}/persistentvolumeclaims/archive")["spec"]["volumeName"]) / "kv"
    kept = json.loads(run(new, "backup", "list", location, "--output=json"))["backups"]
    assert [(one["state"], one["encrypted"], one["keys"] > 0) for one in kept] == [("complete", True, True)] * 2, kept
    run(new, "backup", "verify", location, f"--key-file={key}")
    api.request("DELETE", f"{CORE}/persistentvolumeclaims/archive")
    assert uids() == before


def regions():
    """Labels the machines, and checks that nodes and gateways take their regions."""
    change(image="kvorum:new", gateways={"replicas": 1})
    stable()
    wanted = dict(zip(ZONES, ["eu", "eu", "us"], strict=True))
    with one_pod_at_a_time():
        for machine, region in wanted.items():
            api.request("PATCH", f"/api/v1/nodes/{machine}", {"metadata": {"labels": {REGION: region}}})
        until("the regions", lambda: {node["zone"]: node["region"] for node in members().values()} == wanted)
        stable()
    assert list(objects(f"{APPS}/deployments", component="gateway")) == ["kv-gateway-eu", "kv-gateway-us"]
    change(gateways=None)
    until("the gateways are gone", lambda: not objects(f"{APPS}/deployments", component="gateway"))


def keyspace():
    """pods take the regions of their machines; keyspaces follow their resources, and are dropped only on request"""
    regions()

    def applied(name, **spec):
        change(KEYSPACE, name, **spec)
        expect("Ready", "Ready", kind=KEYSPACE, name=name)
        return keyspaces()[name]

    create(KEYSPACE, "orders", cluster="kv", database=2)
    assert applied("orders")["database"] == 2
    orders = applied("orders", partitions=4, readConsistency="safe", regions={"eu": 2, "us": 1}, leaderRegion="eu")
    wanted = {"partitions": 4, "read_consistency": "safe", "regions": {"eu": 2, "us": 1}, "leader_region": "eu"}
    assert wanted.items() <= orders.items(), orders
    orders = applied("orders", regions=None, leaderRegion=None)
    assert not orders.get("regions") and not orders.get("leader_region"), orders
    create(KEYSPACE, "carts", cluster="kv", mode="eventual", partitions=4, writeConsistency="local_quorum")
    assert applied("carts")["write_consistency"] == "local_quorum"
    change(KEYSPACE, "orders", replicationFactor=5)
    expect("Ready", "Refused", "needs 5 active nodes", KEYSPACE, "orders")
    create(KEYSPACE, "twin", cluster="kv", name="orders", deletionPolicy="Delete")
    expect("Ready", "InvalidSpec", "orders manages", KEYSPACE, "twin")
    delete(KEYSPACE, "twin")
    delete(KEYSPACE, "orders")
    assert keyspaces()["orders"]["id"] == orders["id"]
    create(KEYSPACE, "orders", cluster="kv", deletionPolicy="Delete")
    assert applied("orders")["id"] == orders["id"]
    delete(KEYSPACE, "orders")
    create(KEYSPACE, "orders", cluster="kv", deletionPolicy="Delete")
    assert applied("orders")["id"] != orders["id"]
    delete(KEYSPACE, "orders")
    until("the keyspace is dropped", lambda: "orders" not in keyspaces())


def single():
    """a node with the user's CA and secrets outlasts a wrong class and zone, grows to three, and loses its volume"""
    directory, kvorum = api.scratch / "own", os.environ["KVORUM_BIN"]
    run(kvorum, "cert", "init", "--cluster=solo", f"--dir={directory}")
    for user in ["operator", "admin"]:
        run(kvorum, "user", "add", user, f"--role={user}", "--no-password", f"--users-file={directory}/users.toml")
    ca = {"tls.crt": (directory / "ca.crt").read_text(), "tls.key": (directory / "ca.key").read_text()}
    shared = {key: run(kvorum, "key", "new") for key in ["cluster.secret", "token.secret", "master.key"]}
    shared["users.toml"] = (directory / "users.toml").read_text()
    for name, files in [("own-ca", ca), ("own-secrets", shared)]:
        api.request("POST", f"{CORE}/secrets", {"metadata": {"name": name}, "stringData": files})
    settings = SETTINGS | {"master_key_file": "/etc/kvorum/secrets/master.key"}
    spec = {"image": "kvorum:new", "storage": SPEC["storage"], "settings": settings, "deletionPolicy": "Delete"}
    spec |= {"storage": SPEC["storage"] | {"storageClassName": "typo"}, "zones": ["nowhere"]}
    create(CLUSTER, "solo", **spec, replicas=1, security={"caSecretName": "own-ca", "secretName": "own-secrets"})
    expect("Progressing", "Bootstrapping", "waiting for node 1", name="solo")
    change(name="solo", zones=["elsewhere"])
    pod = f"{CORE}/pods/solo-1-0"
    until("the new pin", lambda: api.request("GET", pod)["spec"]["nodeSelector"] == {ZONE: "elsewhere"})
    change(name="solo", zones=None, storage={"storageClassName": None})
    stable(1, "solo")
    issued = api.request("GET", f"{CORE}/secrets/solo-admin-tls")["data"]["ca.crt"]
    assert base64.b64decode(issued).decode() == ca["tls.crt"]
    solo, key = Client(api, "solo"), "/v1/keyspaces/default/keys/greeting"
    assert solo.retry("PUT", key, b"hello")[0] < 300
    scale(3, "solo")
    stable(3, "solo")
    lose_volume("solo", 1)
    change(name="solo", partitions=4)
    assert stable(3, "solo") == [1, 2, 3]
    assert solo.get("/v1/keyspaces/default")["partitions"] == 4
    assert solo.retry("GET", key) == (200, b"hello")
    zones = {node["zone"] for node in members(solo).values()}
    assert zones <= set(ZONES), zones
    delete(CLUSTER, "solo")
    until("the claims are gone", lambda: not objects(f"{CORE}/persistentvolumeclaims", "solo"))
    assert api.get(f"{CORE}/secrets/own-ca") and api.get(f"{CORE}/secrets/own-secrets")


def neighbours():
    """a cluster with a gateway and a service account runs on IPv6 alone, and rolls out beside a sidecar"""
    spec = SPEC | {"image": "kvorum:new", "partitions": 1, "ipFamily": "IPv6", "podAnnotations": {IPV6_ONLY: ""}}
    spec |= {"security": {"extraHosts": ["2001:DB8:0::1"]}, "gateways": {"replicas": 1}, "deletionPolicy": "Delete"}
    create(CLUSTER, "six", **spec, serviceAccountName="role")
    expect("SpecValid", "InvalidSpec", "ServiceAccount role", name="six")
    api.request("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": "role"}})
    stable(3, "six")
    pods = objects(f"{CORE}/pods", "six") | objects(f"{CORE}/pods", "six", "gateway")
    assert all(":" in pod["status"]["podIP"] and pod["spec"]["serviceAccountName"] == "role" for pod in pods.values())
    six, key = Client(api, "six"), "/v1/keyspaces/default/keys/greeting"
    six.host = "2001:db8::1"
    assert six.retry("PUT", key, b"hello")[0] < 300
    assert Client(api, "six", "six-gateway").retry("GET", key) == (200, b"hello")
    assert all(node["up"] for node in members(six).values())
    change(name="six", image="kvorum:meshed")
    until("the check passes", lambda: api.request("GET", path(CLUSTER, "six"))["status"]["updatedReplicas"] == 1)
    delete(CLUSTER, "six")
    until("the claims are gone", lambda: not objects(f"{CORE}/persistentvolumeclaims", "six"))


def handover():
    """a leader that is stopped releases the lease"""
    stopped = leader()
    api.request("DELETE", f"/api/v1/namespaces/operator/pods/{stopped.name}")
    until("another leader", lambda: leader() not in [None, stopped])
    assert stopped.process.wait() == 0 and "cannot release" not in stopped.log.read_text()


def policies():
    """a deletion waits for a change to Retain to be applied, and one with Delete does not need the operator"""
    before = uids()
    change(deletionPolicy="Delete")
    for name in ["kept", "dropped", "finalized"]:
        create(KEYSPACE, name, cluster="kv", deletionPolicy="Delete")
        expect("Ready", "Ready", kind=KEYSPACE, name=name)
    expect("DeletesData", "Delete")
    stable()
    assert records()
    run_operators(0)
    # The garbage collector would follow this reference under any policy.
    owner = {"apiVersion": "kvorum.io/v1alpha1", "kind": CLUSTER, "name": "kv"}
    owner["uid"] = api.request("GET", path(CLUSTER, "kv"))["metadata"]["uid"]
    api.request("PATCH", f"{CORE}/secrets/kv-ca", {"metadata": {"ownerReferences": [owner]}})
    for kind, name in [(CLUSTER, "kv"), (KEYSPACE, "kept")]:
        change(kind, name, deletionPolicy="Retain")
        rejected("has not applied", functools.partial(api.request, "DELETE", path(kind, name)), 403)
    delete(KEYSPACE, "dropped")
    # As an earlier release of the operator leaves them: with its finalizer, and without a record of the drop.
    for kind, name in [(CLUSTER, "kv"), (KEYSPACE, "finalized")]:
        patched = api.request("PATCH", path(kind, name), {"metadata": {"finalizers": ["kvorum.io/delete-data"]}})
    api.request("DELETE", f"{CORE}/configmaps/kv-drop-{patched['metadata']['uid']}")
    api.request("DELETE", path(KEYSPACE, "finalized"))
    run_operators(2)
    until("Retain is applied", lambda: not deletes_data(CLUSTER, "kv") and not deletes_data(KEYSPACE, "kept"))
    assert not records() and not api.request("GET", f"{CORE}/secrets/kv-ca")["metadata"].get("ownerReferences")
    delete(KEYSPACE, "kept")
    until("no drop is due", lambda: not records("keyspace-drop"))
    until("the keyspaces are dropped", lambda: not {"dropped", "finalized"} & set(keyspaces()))
    stable()
    assert "finalizers" not in api.request("GET", path(CLUSTER, "kv"))["metadata"]
    assert "kept" in keyspaces() and uids() == before


def data():
    """The UIDs of the claims and generated secrets that are not being deleted."""
    found = [*objects(f"{CORE}/persistentvolumeclaims").values()]
    found += [api.get(f"{CORE}/secrets/kv-{one}") for one in ["ca", "secrets"]]
    return {one["metadata"]["uid"] for one in found if one and "deletionTimestamp" not in one["metadata"]}


def definitions():
    """deleting a CRD, which bypasses admission, deletes no data after a change to Retain that is not applied yet"""
    load.stop()
    before = data()
    change(deletionPolicy="Delete")
    create(KEYSPACE, "spared", cluster="kv", deletionPolicy="Delete")
    expect("Ready", "Ready", kind=KEYSPACE, name="spared")
    stable()

    def retain_and_replace_definition(kind, name):
        run_operators(0)
        change(kind, name, deletionPolicy="Retain")
        run(tool("kubectl"), "delete", "crd", f"{kind.lower()}s.kvorum.io")
        run(tool("kubectl"), "apply", "--server-side", "--force-conflicts", f"--filename={CHART}/crds")
        until("the CRD is served", lambda: api.get(path(kind)))
        run_operators(2)

    retain_and_replace_definition(KEYSPACE, "spared")
    until("no drop is due", lambda: not records("keyspace-drop"))
    is_spared = "spared" in keyspaces()
    spec = api.request("GET", path(CLUSTER, "kv"))["spec"]
    retain_and_replace_definition(CLUSTER, "kv")
    until("the pods are gone, and no deletion is due", lambda: not uids() and not records())
    assert (is_spared, data()) == (True, before), (is_spared, data(), before)
    create(CLUSTER, "kv", **spec)
    stable()

    pods = uids()
    api.request("DELETE", f"{path(CLUSTER, 'kv')}?propagationPolicy=Orphan")
    until("the nodes are orphaned", lambda: not api.get(path(CLUSTER, "kv")) and not records())
    assert data() == before
    create(CLUSTER, "kv", **spec | {"deletionPolicy": "Retain"})
    stable()
    owner = api.request("GET", path(CLUSTER, "kv"))["metadata"]["uid"]
    for one in objects(f"{APPS}/statefulsets").values():
        assert [ref["uid"] for ref in one["metadata"].get("ownerReferences", [])] == [owner], one["metadata"]
    assert uids() == pods


def deletion():
    """deleting the resource keeps the data, and no acknowledged write is lost"""
    nodes, claims = stable(), uids(f"{CORE}/persistentvolumeclaims")
    spec = api.request("GET", path(CLUSTER, "kv"))["spec"]
    delete(CLUSTER, "kv")
    until("the pods are gone", lambda: not uids())
    assert uids(f"{CORE}/persistentvolumeclaims") == claims
    create(CLUSTER, "kv", **spec | {"deletionPolicy": "Delete"})
    assert stable() == nodes
    assert load.ledger and load.lost(client) == []
    print(f"{len(load.ledger)} acknowledged writes, none lost; the slowest took {load.slowest:.1f} s")
    run_operators(0)
    delete(CLUSTER, "kv")
    run_operators(2)
    until("the claims are gone", lambda: not api.items(f"{CORE}/persistentvolumeclaims"))
    until("the secrets are gone", lambda: not any(api.get(f"{CORE}/secrets/kv-{one}") for one in ["ca", "secrets"]))
    until("the record is gone", lambda: not records())


def namespace():
    """the namespace can be deleted without the operator, whatever the policies in it"""
    closed = {"metadata": {"name": "closed"}, "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}
    api.request("POST", POLICIES, closed)
    create(CLUSTER, "last", **SPEC | {"partitions": 1}, replicas=1, deletionPolicy="Delete")
    for name in ["one", "other"]:
        create(KEYSPACE, name, cluster="last", replicationFactor=1, deletionPolicy="Delete")
        expect("Ready", "Ready", kind=KEYSPACE, name=name)
    assert not api.get(f"{POLICIES}/last"), "it opens what the namespace's own policy has closed"
    # An operator in the namespace is among the first things that go.
    run_operators(0)
    change(KEYSPACE, "other", deletionPolicy="Retain")
    api.request("DELETE", CORE)
    until("the namespace is gone", lambda: not api.get(CORE))


def footprint():
    """the operator stayed within its permissions and its memory limit"""
    for runner in operators():
        assert "forbidden" not in runner.log.read_text().lower(), runner.log
    peak = max(runner.peak_rss_kib for runner in operators()) / 1024
    print(f"peak RSS of the operator: {peak:.1f} MiB")
    assert 0 < peak < MEMORY_LIMIT_MIB


SCENARIOS = [invalid, evictions, scaling, autoscaling, rebalancing, upgrade, volumes, certificates, network, backups]
SCENARIOS += [keyspace, single, neighbours, handover, policies]

if __name__ == "__main__":
    begin = time.monotonic()
    chosen = [{one.__name__: one for one in SCENARIOS}[name] for name in sys.argv[2:]] or SCENARIOS
    new = Path(os.environ["KVORUM_BIN"]).resolve()
    old = Path(os.environ.get("KVORUM_OLD_BIN", new)).resolve()
    images = {
        "kvorum-operator:test": Image(Path(os.environ["KVORUM_OPERATOR_BIN"]).resolve()),
        "kvorum:old": Image(old),
        "kvorum:new": Image(new),
        "kvorum:meshed": Image(new, sidecar=True),
        # Passes the configuration check, but refuses the existing data directories.
        "kvorum:crashing": Image(old, {"KVORUM_ENGINE": "redb"}),
    }
    api = ControlPlane(Path(sys.argv[1]))
    machines = Machines(api, images)
    try:
        for scenario in [install, bootstrap, *chosen, definitions, deletion, namespace, footprint]:
            print(f"{time.monotonic() - begin:4.0f} s  {scenario.__name__}: {scenario.__doc__}", flush=True)
            scenario()
    finally:
        state = run(tool("kubectl"), "get", "pods,pvc,events", "--namespace=kv")
        (api.logs / "objects.txt").write_text(state)
    print(f"{time.monotonic() - begin:4.0f} s  passed")
