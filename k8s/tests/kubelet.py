"""What the kubelet makes of a pod, as far as kvorum can tell: its environment, volumes, root folder,
user, network, and how it is stopped."""

import base64
import os
import re
import signal
import subprocess
import time
from pathlib import Path

# What a program needs that is not static; the image has one that is.
LIBRARIES = ["/lib", "/lib64", "/usr/lib"]


def command(*words):
    """Runs a command that must succeed."""
    subprocess.run([str(word) for word in words], check=True)


class Manifests:
    """Rendered manifests, by kind and name."""

    def __init__(self, documents):
        self.documents = [document for document in documents if document]

    def find(self, kind, name):
        """The one object of this kind and name."""
        [found] = [
            document
            for document in self.documents
            if document["kind"] == kind and document["metadata"]["name"] == name
        ]
        return found

    def secret(self, name):
        """What a Secret holds."""
        return {key: base64.b64decode(text) for key, text in self.find("Secret", name)["data"].items()}


class Pod:
    """A pod of a StatefulSet."""

    def __init__(self, manifests, ordinal, scratch, program):
        self.manifests = manifests
        self.stateful_set = manifests.find("StatefulSet", "kv")
        self.spec = self.stateful_set["spec"]["template"]["spec"]
        [self.container] = self.spec["containers"]
        self.ordinal = ordinal
        self.name = f"kv-{ordinal}"
        self.root = scratch / self.name / "root"
        self.volumes = scratch / self.name / "volumes"
        self.program = program
        self.log = scratch / f"{self.name}.log"
        self.process = None
        self.address = None

    def environment(self):
        """The variables of the container, in the order and by the rules of Kubernetes."""
        fields = {
            "metadata.name": self.name,
            "metadata.namespace": self.stateful_set["metadata"]["namespace"],
            "metadata.labels['apps.kubernetes.io/pod-index']": str(self.ordinal),
        }
        variables = {"HOSTNAME": self.name}
        for source in self.container["envFrom"]:
            variables |= self.manifests.find("ConfigMap", source["configMapRef"]["name"])["data"]
        for entry in self.container["env"]:
            if "valueFrom" in entry:
                text = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                text = re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], entry["value"])
            variables[entry["name"]] = text
        return variables

    def fill_volumes(self):
        """Writes what Secrets hold, readable as the manifests say; claims keep what they have."""
        group = self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            folder = self.volumes / volume["name"]
            folder.mkdir(parents=True, exist_ok=True)
            if "secret" in volume:
                mode = volume["secret"]["defaultMode"]
                files = self.manifests.secret(volume["secret"]["secretName"])
            else:
                mode = volume["projected"]["defaultMode"]
                files = {}
                for source in volume["projected"]["sources"]:
                    held = self.manifests.secret(source["secret"]["name"])
                    files |= {item["path"]: held[item["key"]] for item in source["secret"]["items"]}
            for name, content in files.items():
                path = folder / name
                path.write_bytes(content)
                os.chown(path, 0, group)
                path.chmod(mode)
        for claim in self.stateful_set["spec"]["volumeClaimTemplates"]:
            folder = self.volumes / claim["metadata"]["name"]
            (folder / "lost+found").mkdir(parents=True, exist_ok=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)

    def start(self, address):
        """Starts the container under this address of the network."""
        self.fill_volumes()
        self.address = address
        command("ip", "netns", "add", self.name)
        command("ip", "link", "add", self.name, "type", "veth", "peer", "name", "eth0", "netns", self.name)
        command("ip", "link", "set", self.name, "master", "pods", "up")
        command("ip", "-n", self.name, "address", "add", f"{address}/24", "dev", "eth0")
        command("ip", "-n", self.name, "link", "set", "eth0", "up")
        command("ip", "-n", self.name, "link", "set", "lo", "up")
        script = self.root.parent / "start.sh"
        script.write_text("\n".join(self.steps()))
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                ["ip", "netns", "exec", self.name, "sh", "-e", str(script)],
                env=self.environment() | {"PATH": os.environ["PATH"]},
                stdout=log,
                stderr=log,
            )

    def steps(self):
        """The shell commands that make the root folder and become the program in it."""
        context = self.spec["securityContext"]
        user, group = context["runAsUser"], context["runAsGroup"]
        program = self.root / "bin/kvorum"
        program.parent.mkdir(parents=True, exist_ok=True)
        program.touch()
        binds = [(self.program, "/bin/kvorum"), ("/etc/hosts", "/etc/hosts")]
        binds += [(library, library) for library in LIBRARIES if Path(library).exists()]
        yield f"mount --bind {self.root} {self.root}"
        (self.root / "proc").mkdir(exist_ok=True)
        yield f"mount -t proc proc {self.root}/proc"
        yield f"mkdir -p {self.root}/dev"
        yield f"cp -a /dev/random /dev/urandom {self.root}/dev/"
        for mount in self.container["volumeMounts"]:
            binds.append((self.volumes / mount["name"], mount["mountPath"]))
        for source, target in binds:
            place = self.root / str(target).lstrip("/")
            if Path(source).is_dir():
                place.mkdir(parents=True, exist_ok=True)
            else:
                place.parent.mkdir(parents=True, exist_ok=True)
                place.touch()
            yield f"mount --bind {source} {place}"
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            yield f"mount -o remount,bind,ro {self.root}"
        arguments = " ".join(self.container["args"])
        jail = f"chroot --userspec={user}:{group} --groups={context['fsGroup']} {self.root}"
        yield f"exec setpriv --no-new-privs {jail} /bin/kvorum {arguments}"

    def stop(self):
        """Ends the pod as Kubernetes does: preStop, SIGTERM, and no patience beyond the grace period."""
        end = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        time.sleep(self.container["lifecycle"]["preStop"]["sleep"]["seconds"])
        self.process.send_signal(signal.SIGTERM)
        status = self.process.wait(end - time.monotonic())
        self.disconnect()
        return status

    def kill(self):
        """Ends the pod as a machine does that loses its power."""
        self.process.kill()
        self.process.wait()
        self.disconnect()

    def disconnect(self):
        """Takes the network away. The link first: with its namespace it would go some time later."""
        command("ip", "link", "delete", self.name)
        command("ip", "netns", "delete", self.name)
