"""Runs a pod as the kubelet would: in its own network and read-only root, as its user, with its
environment, volumes, readiness probe and restarts."""

import base64
import contextlib
import http.client
import os
import re
import shlex
import ssl
import subprocess
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

from control_plane import HOST, PORT, ApiError, ControlPlane, Object, run

# For dynamically linked builds; those in the images are static.
LIBRARIES = [path for path in ["/lib", "/lib64", "/usr/lib"] if Path(path).exists()]
# Every container runtime provides these, and a static build draws its random numbers from them.
DEVICES = ["/dev/random", "/dev/urandom"]
BACKOFF = 3
# A pod with this annotation has no IPv4 address.
IPV6_ONLY = "test.kvorum.io/ipv6-only"


@dataclass
class Image:
    """An entry point and its default environment."""

    binary: Path
    environment: dict[str, str] = field(default_factory=dict)
    # Whether its pods keep running after their container has ended, as with an injected sidecar.
    sidecar: bool = False


class CannotStart(Exception):
    """The reason why a container waits."""


def now() -> str:
    """The time in the API's format."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


class PodRunner(threading.Thread):
    """The life of one pod with one container, after init containers of the same image."""

    def __init__(self, api: ControlPlane, pod: Object, number: int, images: dict[str, Image]) -> None:
        super().__init__(daemon=True, name=pod["metadata"]["name"])
        self.api = api
        self.spec = pod["spec"]
        [last] = self.spec["containers"]
        self.later: list[Object] = [*self.spec.get("initContainers", []), last]
        self.container = self.later.pop(0)
        self.image = images.get(self.container["image"])
        self.uid = pod["metadata"]["uid"]
        self.namespace = pod["metadata"]["namespace"]
        self.prefix = f"/api/v1/namespaces/{self.namespace}"
        self.network = f"pod{number}"
        self.addresses = [f"10.77.{number // 250}.{number % 250 + 2}/16", f"fd00:77::{number}/64 nodad"]
        if IPV6_ONLY in pod["metadata"].get("annotations", {}):
            del self.addresses[0]
        self.address = self.addresses[0].split("/")[0]
        self.directory = api.scratch / "pods" / self.network
        self.log = api.logs / f"{self.name}.{number}.log"
        self.deleted = threading.Event()
        self.process: subprocess.Popen[bytes] | None = None
        self.peak_rss_kib = 0
        self.ready = False
        self.reported: Object = {}
        self.last_state: Object = {}
        self.started = self.changed = now()

    def run(self) -> None:
        run("ip", "netns", "add", self.network)
        run("ip", "link", "add", self.network, "type", "veth", "peer", "name", "eth0", "netns", self.network)
        run("ip", "link", "set", self.network, "master", "pods", "up")
        setup = "".join(f"address add {address} dev eth0\n" for address in self.addresses)
        setup += "link set eth0 up\nlink set lo up\n"
        run("ip", "-n", self.network, "-batch", "-", stdin=setup)
        while not self.deleted.is_set():
            try:
                process = self.process = self.launch()
            except CannotStart as reason:
                self.report("Running" if self.process else "Pending", {"waiting": {"reason": str(reason)}})
                self.deleted.wait(1)
                continue
            self.supervise(process)
            ended = {"terminated": {"exitCode": process.returncode, "message": self.log.read_text()[-2048:]}}
            policy = self.spec["restartPolicy"]
            if process.returncode == 0 and self.later:
                self.container = self.later.pop(0)
            elif policy == "Never" or (process.returncode == 0 and policy == "OnFailure"):
                phase = "Failed" if process.returncode else "Succeeded"
                self.report("Running" if self.image and self.image.sidecar else phase, ended)
                self.deleted.wait()
            else:
                self.last_state = ended
                self.report("Running", {"waiting": {"reason": "CrashLoopBackOff"}})
                self.deleted.wait(BACKOFF)
        run("ip", "link", "delete", self.network)
        run("ip", "netns", "delete", self.network)
        with contextlib.suppress(ApiError):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}}
            self.api.request("DELETE", f"{self.prefix}/pods/{self.name}", options)

    def supervise(self, process: "subprocess.Popen[bytes]") -> None:
        running, failures, rounds = {"running": {"startedAt": now()}}, 3, 0
        while process.poll() is None and not self.deleted.is_set():
            rounds += 1
            if failures or rounds % 4 == 0:
                failures = 0 if self.probe() else failures + 1
            self.report("Running", running, failures == 0 or self.ready and failures < 3)
            if rounds % 8 == 0:
                with contextlib.suppress(CannotStart):
                    self.volumes()
            self.measure(process.pid)
            self.deleted.wait(0.5)
        if process.poll() is None:
            delay = self.container.get("lifecycle", {}).get("preStop", {}).get("sleep", {}).get("seconds", 0)
            time.sleep(delay)
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(self.spec["terminationGracePeriodSeconds"] - delay)
            process.kill()
            process.wait()

    def measure(self, pid: int) -> None:
        with contextlib.suppress(OSError):
            if found := re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()):
                self.peak_rss_kib = max(self.peak_rss_kib, int(found[1]))

    def probe(self) -> bool:
        if "readinessProbe" not in self.container:
            return True
        request = self.container["readinessProbe"]["httpGet"]
        [port] = [port["containerPort"] for port in self.container["ports"] if port["name"] == request["port"]]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            with contextlib.closing(
                http.client.HTTPSConnection(self.address, port, timeout=2, context=context)
            ) as node:
                node.request("GET", request["path"])
                return node.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False

    def report(self, phase: str, state: Object, ready: bool = False) -> None:
        if ready != self.ready:
            self.ready, self.changed = ready, now()
        names = {key: self.spec["containers"][0][key] for key in ["name", "image"]}
        container = {**names, "imageID": "", "restartCount": 0, "ready": ready, "state": state}
        status = {
            "phase": phase,
            "podIP": self.address,
            "podIPs": [{"ip": self.address}],
            "startTime": self.started,
            "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": self.changed}],
            "containerStatuses": [{**container, "lastState": self.last_state}],
        }
        if status != self.reported:
            with contextlib.suppress(ApiError):
                patch = {"metadata": {"uid": self.uid}, "status": status}
                self.api.request("PATCH", f"{self.prefix}/pods/{self.name}/status", patch)
                self.reported = status

    def launch(self) -> "subprocess.Popen[bytes]":
        volumes = self.volumes()
        if not self.image:
            raise CannotStart("ErrImagePull")
        environment = self.image.environment | self.environment()
        root = self.directory / "root"
        binds = [(self.image.binary, "/bin/entrypoint"), (self.api.scratch / "hosts", "/etc/hosts")]
        binds += [(Path(path), path) for path in LIBRARIES + DEVICES]
        binds += [(volumes[mount["name"]], mount["mountPath"]) for mount in self.container["volumeMounts"]]
        (root / "proc").mkdir(parents=True, exist_ok=True)
        steps = [f"mount --bind {root} {root}", f"mount -t proc proc {root}/proc"]
        for source, target in binds:
            place = root / target.lstrip("/")
            (place if source.is_dir() else place.parent).mkdir(parents=True, exist_ok=True)
            place.touch()
            steps.append(f"mount --bind {source} {place}")
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            steps.append(f"mount -o remount,bind,ro {root}")
        user = self.spec["securityContext"]
        jail = f"chroot --userspec={user['runAsUser']}:{user['runAsGroup']} --groups={user['fsGroup']} {root}"
        steps.append(f"exec setpriv --no-new-privs {jail} /bin/entrypoint {shlex.join(self.container['args'])}")
        with self.log.open("ab") as log:
            command = ["ip", "netns", "exec", self.network, "sh", "-ec", "\n".join(steps)]
            return subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def environment(self) -> dict[str, str]:
        variables = {"PATH": os.environ["PATH"], "HOSTNAME": self.name}
        variables |= {"KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for source in self.container.get("envFrom", []):
            config = self.api.get(f"{self.prefix}/configmaps/{source['configMapRef']['name']}")
            if not config and not source["configMapRef"].get("optional"):
                raise CannotStart("CreateContainerConfigError")
            variables |= (config or {}).get("data", {})
        for entry in self.container["env"]:
            if "valueFrom" in entry:
                variables[entry["name"]] = {"status.podIP": self.address}[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                variables[entry["name"]] = entry.get("value", "").replace("$$", "$")
        return variables

    def volumes(self) -> dict[str, Path]:
        """Creates or refreshes the volumes, and returns their directories."""
        found = {}
        for volume in self.spec["volumes"]:
            directory = found[volume["name"]] = self.directory / volume["name"]
            if "persistentVolumeClaim" in volume:
                name = volume["persistentVolumeClaim"]["claimName"]
                claim = self.api.get(f"{self.prefix}/persistentvolumeclaims/{name}")
                if not claim or not (bound := self.api.scratch / "volumes" / claim["spec"]["volumeName"]).exists():
                    raise CannotStart("ContainerCreating")
                found[volume["name"]] = bound
            elif "secret" in volume:
                secret = self.api.get(f"{self.prefix}/secrets/{volume['secret']['secretName']}")
                if not secret:
                    raise CannotStart("ContainerCreating")
                files = {name: base64.b64decode(text) for name, text in secret["data"].items()}
                if items := volume["secret"].get("items"):
                    files = {item["path"]: files[item["key"]] for item in items}
                self.write(directory, files, volume["secret"]["defaultMode"])
            elif "projected" in volume and not directory.exists():
                path = f"{self.prefix}/serviceaccounts/{self.spec['serviceAccountName']}/token"
                token = self.api.request("POST", path, {"spec": {"expirationSeconds": 7200}})["status"]["token"]
                files = {"token": token.encode(), "namespace": self.namespace.encode()}
                self.write(directory, files | {"ca.crt": self.api.certificate.read_bytes()}, 0o440)
            elif "emptyDir" in volume:
                directory.mkdir(parents=True, exist_ok=True)
                directory.chmod(0o777)
        return found

    def write(self, directory: Path, files: dict[str, bytes], mode: int) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        for name, content in files.items():
            path, draft = directory / name, directory / ".draft"
            if not path.exists() or path.read_bytes() != content:
                draft.write_bytes(content)
                os.chown(draft, 0, self.spec["securityContext"]["fsGroup"])
                draft.chmod(mode)
                draft.replace(path)
