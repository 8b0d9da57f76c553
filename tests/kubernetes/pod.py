"""One pod without a container runtime: namespaces, a read-only root, volumes, its process, probes and signals."""

import contextlib
import math
import os
import shlex
import signal
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import container
from container import Object
from control_plane import Conflict, ControlPlane

BRIDGE = "pods"
TICK_SECONDS = 0.2


class Pod:
    def __init__(self, api: ControlPlane, manifest: Object, folder: Path, number: int) -> None:
        self.api, self.manifest, self.folder, self.number = api, manifest, folder, number
        self.name, self.container = manifest["metadata"]["name"], manifest["spec"]["containers"][0]
        # As in Kubernetes, a new pod of the same name has another address.
        self.address = f"10.1.{1 + number // 250}.{1 + number % 250}"
        self.is_deleted = threading.Event()
        # Set by a test: the container is killed, and starts again in this pod. Cleared in between.
        self.must_crash = threading.Event()
        self.stop_signal = signal.SIGTERM
        self.reported: Object = {}
        self.probes_due: dict[str, float] = {}
        self.failures: dict[str, float] = {}

    def run(self, binary: Path, dns: Path) -> None:
        """Returns when the pod is deleted. Raises an error where a kubelet would restart or kill the container."""
        self.folder.mkdir()
        variables = container.environment(self.manifest, self.address, self.api.secret)
        words = self.container.get("command", ["hoard"]) + self.container.get("args", [])
        with self.sandbox(binary, dns, variables), (self.folder / "log").open("w") as log:
            command = ["sh", self.folder / "enter", *(container.expand(it, variables) for it in words)]
            while True:
                process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
                self.supervise(process)
                if not self.must_crash.is_set():
                    break
                self.must_crash.clear()
        self.report("Failed" if process.returncode else "Succeeded")
        self.is_deleted.wait()
        # The name may already belong to the next pod.
        with contextlib.suppress(Conflict):
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.manifest["metadata"]["uid"]}}
            self.api.request("DELETE", f"pods/{self.name}", options)

    @contextlib.contextmanager
    def sandbox(self, binary: Path, dns: Path, variables: dict[str, str]) -> Iterator[None]:
        """Writes the shell script `enter`, which runs its arguments in the container."""
        root = self.folder / "root"
        script = self.prepare_root(root, binary, dns) + "\nmount -o remount,bind,ro .\necho ready\nexec cat"
        # The mounts exist only in this process, which ends with its input.
        command = ["unshare", "--net", "--mount", "sh", "-ec", script]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout.readline() == b"ready\n", f"cannot mount the volumes of {self.name}"
            link, inside = f"pod{self.number}", f"nsenter --target {holder.pid} --net"
            network = f"""
                ip link add {link} master {BRIDGE} up type veth peer name eth0 netns {holder.pid}
                {inside} ip address add {self.address}/16 dev eth0
                {inside} ip link set eth0 up
                {inside} ip link set lo up"""
            subprocess.run(["sh", "-ec", network], check=True)
            user = self.manifest["spec"]["securityContext"]
            # The variables of the image are those of the Dockerfile.
            variables = {"PATH": "/image:/usr/bin:/bin", "HOARD_STATE_DIR": "/var/lib/hoard"} | variables
            words = [*inside.split(), "--mount", "chroot", f"--userspec={user['runAsUser']}:{user['runAsGroup']}"]
            words += [str(root), "env", "-i", *map("=".join, variables.items())]
            (self.folder / "enter").write_text(f'exec {shlex.join(words)} "$@"\n')
            yield

    def prepare_root(self, root: Path, binary: Path, dns: Path) -> str:
        """Returns the commands that mount the files of the container. The programs are those of this machine."""
        (root / "etc").mkdir(parents=True)
        (root / "etc/hosts").symlink_to("/dns/hosts")
        (root / "etc/host.conf").write_text("multi on\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        system = [it for it in ["/usr", "/bin", "/lib", "/lib64", "/dev/null", "/dev/urandom"] if Path(it).exists()]
        mounts = [(Path(it), it, "ro") for it in system] + [(binary, "/image/hoard", "ro"), (dns, "/dns", "ro")]
        volumes = {it["name"]: it for it in self.manifest["spec"].get("volumes", [])}
        for mount in self.container.get("volumeMounts", []):
            mode = "ro" if mount.get("readOnly") else "rw"
            mounts.append((self.prepare_volume(volumes[mount["name"]]), mount["mountPath"], mode))
        (root / "proc").mkdir()
        commands = [["mount", "--bind", root, root], ["cd", root], ["mount", "--rbind", "/proc", "proc"]]
        for source, path, mode in mounts:
            target = root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            (target.mkdir if source.is_dir() else target.touch)()
            commands.append(["mount", "--bind", "-o", mode, source, target])
        return "\n".join(shlex.join(map(str, it)) for it in commands)

    def prepare_volume(self, volume: Object) -> Path:
        folder = self.folder / volume["name"]
        match volume:
            case {"secret": secret}:
                container.write_secret_volume(secret, self.api.secret, folder)
                return folder
            case {"persistentVolumeClaim": {"claimName": name}}:
                claim = self.api.get(f"persistentvolumeclaims/{name}")
                bound = self.api.get(f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")
                folder = Path(bound["spec"]["hostPath"]["path"])
            case _:
                assert "emptyDir" in volume, volume
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, self.manifest["spec"]["securityContext"]["fsGroup"])
        folder.chmod(0o2770)
        return folder

    def supervise(self, process: subprocess.Popen[bytes]) -> None:
        self.report("Running")
        self.failures = {"startupProbe": math.inf, "readinessProbe": math.inf, "livenessProbe": 0}
        is_started = False
        while not self.is_deleted.wait(TICK_SECONDS):
            if self.must_crash.is_set():
                process.kill()
                process.wait()
                return
            if process.poll() is not None:
                assert self.manifest["spec"]["restartPolicy"] == "Never", f"{self.name}: exit code {process.returncode}"
                return
            is_started = is_started or self.probe("startupProbe")
            if is_started:
                self.report("Running", is_ready=self.probe("readinessProbe"))
                is_alive = self.probe("livenessProbe")
                assert is_alive or self.is_deleted.is_set(), f"{self.name} fails its livenessProbe"
        self.report("Running")
        deadline = time.monotonic() + self.manifest["spec"]["terminationGracePeriodSeconds"]
        hook = self.container.get("lifecycle", {}).get("preStop")
        if hook and self.stop_signal == signal.SIGTERM:
            subprocess.run(["sh", self.folder / "enter", *hook["exec"]["command"]], check=True)
        process.send_signal(self.stop_signal)
        process.wait(deadline - time.monotonic())

    def probe(self, kind: str) -> bool:
        """Runs the probe if it is due. Returns true if it has succeeded, and not failed too often since."""
        probe = self.container.get(kind)
        if probe is None:
            return True
        if time.monotonic() >= self.probes_due.get(kind, 0):
            self.probes_due[kind] = time.monotonic() + probe["periodSeconds"]
            port = next(it["containerPort"] for it in self.container["ports"] if it["name"] == probe["httpGet"]["port"])
            try:
                url = f"http://{self.address}:{port}{probe['httpGet']['path']}"
                urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]).close()
                self.failures[kind] = 0
            except OSError:
                self.failures[kind] += 1
        return self.failures[kind] < probe["failureThreshold"]

    def report(self, phase: str, *, is_ready: bool = False) -> None:
        conditions = [{"type": "Ready", "status": str(is_ready)}]
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": conditions}
        if status != self.reported:
            self.api.request("PATCH", f"pods/{self.name}/status", {"status": status})
            self.reported = status
