"""Three pods as the manifests describe them: founding, probes, names, metrics, restarts under other
addresses, and certificates as cert-manager makes them. run.sh starts this in namespaces of its own."""

import http.client
import json
import os
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from certificates import issue_all
from kubelet import Manifests, Pod, command

NETWORK = "10.77.0"
OVERLAY = "k8s/overlays/minikube"


def step(text):
    """Tells what is tried from here on."""
    print(f"{time.monotonic() - BEGIN:5.1f} s  {text}", flush=True)


def documents_of(*words):
    """The YAML documents that a command prints."""
    run = subprocess.run([str(word) for word in words], check=True, stdout=subprocess.PIPE)
    return list(yaml.safe_load_all(run.stdout))


class Cluster:
    """The pods, their names, and a client beside them."""

    def __init__(self, scratch, program):
        self.secrets = scratch / "secrets"
        self.program = program
        rendered = documents_of("kubectl", "kustomize", OVERLAY)
        made = documents_of("env", f"KVORUM={program}", "k8s/secrets.sh", self.secrets)
        self.manifests = Manifests(rendered + made)
        spec = self.manifests.find("StatefulSet", "kv")["spec"]
        first = spec["ordinals"]["start"]
        ordinals = range(first, first + spec["replicas"])
        self.pods = [Pod(self.manifests, n, scratch, program) for n in ordinals]
        self.free_address = 10
        self.hosts = scratch / "hosts"
        self.hosts.touch()
        command("mount", "--bind", self.hosts, "/etc/hosts")

    def start(self, *pods):
        """Starts pods, each under an address that no pod had before, and names them."""
        for pod in pods:
            self.free_address += 1
            pod.start(f"{NETWORK}.{self.free_address}")
        lines = ["127.0.0.1 localhost"]
        for pod in self.pods:
            if pod.address:
                name = f"{pod.name}.{pod.stateful_set['spec']['serviceName']}"
                lines.append(f"{pod.address} {name} {name}.kv {name}.kv.svc")
        self.hosts.write_text("\n".join(lines) + "\n")

    def until_ready(self, *pods):
        """Waits for the readiness probe of each."""
        end = time.monotonic() + 60
        for pod in pods:
            while not self.probe(pod, "readinessProbe"):
                status = pod.process.poll()
                if status is not None or time.monotonic() > end:
                    sys.exit(f"{pod.name} is not ready (exit code {status}):\n{pod.log.read_text()}")
                time.sleep(0.1)

    def probe(self, pod, name):
        """Asks as the kubelet does: by address, whatever the certificate says."""
        request = pod.container[name]["httpGet"]
        [port] = [port for port in pod.container["ports"] if port["name"] == request["port"]]
        context = ssl._create_unverified_context()
        try:
            return get(pod.address, port["containerPort"], request["path"], context)[0] == 200
        except OSError:
            return False

    def kvorum(self, pod, *words):
        """What a command prints that asks this pod, by its name, as the user admin."""
        endpoint = f"https://{pod.name}.kv-nodes.kv.svc:50051"
        files = {"--tls-ca": "ca.crt", "--tls-cert": "user-admin.crt", "--tls-key": "user-admin.key"}
        flags = [part for flag, file in files.items() for part in (flag, self.secrets / file)]
        run = subprocess.run(
            [self.program, *map(str, words), "--endpoint", endpoint, *flags], capture_output=True, text=True
        )
        if run.returncode:
            sys.exit(f"kvorum {words} at {pod.name}: {run.stderr}")
        return run.stdout.strip()


def get(host, port, path, context):
    """Status and body of an answer."""
    connection = http.client.HTTPSConnection(host, port, timeout=2, context=context)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def expect(wanted, got, what):
    """Ends the test if something is not as it should be."""
    if got != wanted:
        sys.exit(f"{what}: expected {wanted!r}, got {got!r}")


def alive(cluster, pod):
    """How many nodes are alive, says this pod."""
    path = cluster.secrets / "user-admin"
    context = ssl.create_default_context(cafile=cluster.secrets / "ca.crt")
    context.load_cert_chain(f"{path}.crt", f"{path}.key")
    status, body = get(f"{pod.name}.kv-nodes", 8001, "/v1/nodes", context)
    expect(200, status, f"GET /v1/nodes of {pod.name}")
    return sum(node["state"] == "alive" for node in json.loads(body)["nodes"])


def until_all_alive(cluster):
    """Waits until every pod thinks that all are alive."""
    end = time.monotonic() + 30
    while [alive(cluster, pod) for pod in cluster.pods] != [3, 3, 3]:
        if time.monotonic() > end:
            sys.exit("the nodes do not find each other alive")
        time.sleep(0.2)


def try_metrics(cluster):
    """Scrapes a pod as the ServiceMonitor says, and without a certificate."""
    pod = cluster.pods[0]
    [endpoint] = documents_of("cat", "k8s/components/monitoring/servicemonitor-kv.yaml")[0]["spec"][
        "endpoints"
    ]
    tls = endpoint["tlsConfig"]
    files = {}
    for name, reference in [
        ("ca", tls["ca"]["secret"]),
        ("cert", tls["cert"]["secret"]),
        ("key", tls["keySecret"]),
    ]:
        files[name] = cluster.secrets / f"scrape.{name}"
        files[name].write_bytes(cluster.manifests.secret(reference["name"])[reference["key"]])
    context = ssl.create_default_context(cafile=files["ca"])
    expect(401, get(f"{pod.name}.kv-nodes", 8001, "/metrics", context)[0], "metrics for anybody")
    context.load_cert_chain(files["cert"], files["key"])
    # By its address, under the name that all nodes have.
    with cluster.hosts.open("a") as hosts:
        hosts.write(f"{pod.address} {tls['serverName']}\n")
    expect(200, get(tls["serverName"], 8001, "/metrics", context)[0], "metrics for Prometheus")


def write(cluster, leaving, done):
    """Counts up without a pause, through a pod that is not about to leave; returns how far it came.
    Commands try again as they may: one that fails all the same ends the test."""
    count = 0
    while not done.is_set():
        count += 1
        client = next(pod for pod in cluster.pods if pod is not leaving[0])
        cluster.kvorum(client, "put", "count", count)
    return count


def try_rolling_restart(cluster):
    """Restarts one pod after the other, as an update does, while a client goes on."""
    leaving, done = [None], threading.Event()
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write, cluster, leaving, done)
        try:
            for pod in reversed(cluster.pods):
                leaving[0] = pod
                expect(0, pod.stop(), f"the exit code of {pod.name}")
                cluster.start(pod)
                cluster.until_ready(pod)
        finally:
            done.set()
    count = writing.result()
    until_all_alive(cluster)
    for pod in cluster.pods:
        expect(str(count), cluster.kvorum(pod, "get", "count"), f"the last write, at {pod.name}")
    print(f"         {count} writes meanwhile")


def main():
    """Everything, in an order in which a cluster lives it."""
    scratch, program = Path(sys.argv[1]), Path(os.environ["KVORUM_BIN"]).resolve()
    Path("/run/netns").mkdir(exist_ok=True)
    command("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    command("ip", "link", "set", "lo", "up")
    command("ip", "link", "add", "pods", "type", "bridge")
    command("ip", "address", "add", f"{NETWORK}.1/24", "dev", "pods")
    command("ip", "link", "set", "pods", "up")
    cluster = Cluster(scratch, program)

    step("three pods start together and found a cluster")
    cluster.start(*cluster.pods)
    cluster.until_ready(*cluster.pods)
    until_all_alive(cluster)
    for pod in cluster.pods:
        expect(True, cluster.probe(pod, "livenessProbe"), f"the liveness of {pod.name}")
    cluster.kvorum(cluster.pods[0], "put", "greeting", "hello")
    for pod in cluster.pods:
        expect("hello", cluster.kvorum(pod, "get", "greeting"), f"the value at {pod.name}")

    step("Prometheus may see the metrics, and nobody without a certificate")
    try_metrics(cluster)

    step("an update restarts them one by one, under other addresses, and no write fails")
    try_rolling_restart(cluster)

    step("all pods are gone, and come back with certificates like those of cert-manager")
    for pod in cluster.pods:
        pod.kill()
    component = documents_of("kubectl", "kustomize", "k8s/overlays/eks")
    issued = issue_all(component, scratch / "cert-manager")
    # Of what secrets.sh makes, this is left.
    own = documents_of("env", f"KVORUM={program}", "k8s/secrets.sh", "--cert-manager", cluster.secrets)
    others = [document for document in cluster.manifests.documents if document["kind"] != "Secret"]
    cluster.manifests = Manifests(others + [document for document in own if document["kind"] == "Secret"] + issued)
    for pod in cluster.pods:
        pod.manifests = cluster.manifests
    admin = cluster.manifests.secret("kv-admin")
    for key, file in [("ca.crt", "ca.crt"), ("tls.crt", "user-admin.crt"), ("tls.key", "user-admin.key")]:
        (cluster.secrets / file).write_bytes(admin[key])
    cluster.start(*cluster.pods)
    cluster.until_ready(*cluster.pods)
    until_all_alive(cluster)
    expect("hello", cluster.kvorum(cluster.pods[0], "get", "greeting"), "the value")
    step("done")


BEGIN = time.monotonic()
if __name__ == "__main__":
    main()
