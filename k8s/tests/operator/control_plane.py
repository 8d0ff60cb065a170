"""A real etcd, API server, controller manager and scheduler, and a client for them."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

Object = dict[str, Any]
T = TypeVar("T")

HOST = "10.77.0.1"
PORT = 6443
CONTROLLERS = (
    "statefulset,deployment,replicaset,serviceaccount,disruption,endpointslice,garbagecollector,"
    "persistentvolume-binder,pvc-protection,horizontalpodautoscaling,cronjob,job,namespace,resourcequota"
)


class ApiError(Exception):
    """A response of the API server other than success."""

    def __init__(self, status: int, body: bytes) -> None:
        super().__init__(f"{status} {body.decode()}")
        self.status = status


def run(*words: object, stdin: str | None = None) -> str:
    """The output of a command that must succeed."""
    done = subprocess.run([str(word) for word in words], input=stdin, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{words}: {done.stderr}")
    return done.stdout


def tool(name: str) -> Path:
    """A binary of the Kubernetes installation."""
    return Path(os.environ["KUBERNETES_BIN"]) / name


def until(what: str, condition: Callable[[], T | None], seconds: float = 240) -> T:
    """Polls until a condition returns a true value."""
    end, last = time.monotonic() + seconds, None
    while time.monotonic() < end:
        try:
            if found := condition():
                return found
        except (OSError, ApiError, http.client.HTTPException) as error:
            last = error
        time.sleep(0.25)
    raise TimeoutError(f"{what}; last error: {last}")


class ControlPlane:
    """Starts the processes in the current network namespace, which must be new."""

    def __init__(self, scratch: Path) -> None:
        self.scratch = scratch
        self.logs = scratch / "logs"
        self.logs.mkdir()
        self.certificate = scratch / "pki/apiserver.crt"
        self.token = secrets.token_hex(16)
        self.local = threading.local()
        self.create_network()
        self.start_api_server()
        self.write_kubeconfig()
        # The controller manager exits if the API server is not healthy within ten seconds.
        health = [str(tool("kubectl")), "get", "--raw=/healthz"]
        until("a healthy API server", lambda: not subprocess.run(health, capture_output=True, check=False).returncode)
        common = [f"--kubeconfig={os.environ['KUBECONFIG']}", "--secure-port=0", "--leader-elect=false"]
        self.start("kube-scheduler", *common)
        self.start(
            "kube-controller-manager",
            *common,
            f"--controllers={CONTROLLERS}",
            f"--flex-volume-plugin-dir={scratch}/plugins",
            "--pvclaimbinder-sync-period=2s",
            "--horizontal-pod-autoscaler-sync-period=2s",
            "--horizontal-pod-autoscaler-downscale-stabilization=5s",
            "--horizontal-pod-autoscaler-cpu-initialization-period=0s",
        )

    def request(self, method: str, path: str, body: Object | None = None) -> Object:
        """A request as the cluster's administrator. PATCH is a merge patch."""
        # The server closes idle connections.
        if time.monotonic() > getattr(self.local, "expiry", 0):
            context = ssl.create_default_context(cafile=self.certificate)
            self.local.connection = http.client.HTTPSConnection(HOST, PORT, timeout=60, context=context)
        self.local.expiry = 0
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        self.local.connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = self.local.connection.getresponse()
        text = response.read()
        self.local.expiry = time.monotonic() + 30
        if response.status >= 300:
            raise ApiError(response.status, text)
        answer: Object = json.loads(text)
        return answer

    def get(self, path: str) -> Object | None:
        """An object, if it exists."""
        try:
            return self.request("GET", path)
        except ApiError as error:
            if error.status == 404:
                return None
            raise

    def items(self, path: str) -> list[Object]:
        """The objects of a collection."""
        return list(self.request("GET", path)["items"])

    def create_network(self) -> None:
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        run("ip", "link", "set", "lo", "up")
        # A fixed address, or the bridge would take that of a pod that comes and goes.
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{HOST}/16", "dev", "pods")
        run("ip", "address", "add", "fd00:77::1/64", "dev", "pods", "nodad")
        run("ip", "link", "set", "pods", "up")

    def start_api_server(self) -> None:
        key, tokens = self.scratch / "accounts.key", self.scratch / "tokens.csv"
        run("openssl", "genrsa", "-out", key, 2048)
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        self.start("etcd", f"--data-dir={self.scratch}/etcd", "--unsafe-no-fsync")
        self.start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={PORT}",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={self.certificate.parent}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.96.0.0/24,fd00:96::/112",
        )
        until("the API server starts", lambda: self.get("/api/v1/namespaces/default"))

    def write_kubeconfig(self) -> None:
        cluster = {"server": f"https://{HOST}:{PORT}", "certificate-authority": str(self.certificate)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        path = self.scratch / "kubeconfig"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(path), KUBECACHEDIR=str(self.scratch / "cache"))

    def start(self, name: str, *flags: str) -> None:
        with (self.logs / f"{name}.log").open("w") as log:
            subprocess.Popen([tool(name), *flags], stdout=log, stderr=log)
