"""A stand-in for the kubelets of all machines, the provisioner of volumes, and the DNS of Kubernetes."""

import collections
import contextlib
import os
import subprocess
import threading
import traceback
from collections.abc import Callable
from pathlib import Path

from control_plane import NAMESPACE, ControlPlane
from pod import BRIDGE, Pod

POLL_SECONDS = 0.5


class Kubelet:
    def __init__(self, api: ControlPlane, images: dict[str, Path], folder: Path, cleanup: contextlib.ExitStack) -> None:
        self.api, self.images, self.folder = api, images, folder
        self.by_uid: dict[str, Pod] = {}
        # The latest pod of each name.
        self.pods: dict[str, Pod] = {}
        # The addresses of each name. That of a Service leads to its ready pods, in place of kube-proxy.
        self.hosts: dict[str, list[str]] = {}
        self.is_stopped = threading.Event()
        (folder / "dns").mkdir(parents=True)
        network = f"""
            ip link add {BRIDGE} address 02:00:00:00:00:01 up type bridge
            ip address add 10.1.0.1/16 dev {BRIDGE}"""
        subprocess.run(["sh", "-ec", network], check=True)
        cleanup.callback(self.is_stopped.set)
        self.start_thread(self.run)

    def start_thread(self, target: Callable[[], None]) -> None:
        def run() -> None:
            try:
                target()
            except Exception:  # noqa: BLE001
                # The test would otherwise wait for this pod until its timeout.
                if not self.is_stopped.is_set():
                    traceback.print_exc()
                    os._exit(1)

        threading.Thread(target=run, daemon=True).start()

    def run(self) -> None:
        while not self.is_stopped.wait(POLL_SECONDS):
            self.provision_volumes()
            self.publish_hosts()
            self.reconcile_pods()

    def provision_volumes(self) -> None:
        for claim in self.api.get("persistentvolumeclaims")["items"]:
            name, uid = claim["metadata"]["name"], claim["metadata"]["uid"]
            if "volumeName" not in claim["spec"] and not self.api.get(f"/api/v1/persistentvolumes/{uid}"):
                spec = {
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "storageClassName": claim["spec"].get("storageClassName", ""),
                    "claimRef": {"namespace": NAMESPACE, "name": name, "uid": uid},
                    "hostPath": {"path": str(self.folder / "volumes" / f"{name}-{uid}")},
                }
                self.api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": uid}, "spec": spec})

    def publish_hosts(self) -> None:
        hosts = collections.defaultdict(list)
        for group in self.api.get(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices")["items"]:
            service = group["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in group["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    hosts[service] += endpoint["addresses"]
                    if "hostname" in endpoint:
                        hosts[f"{endpoint['hostname']}.{service}"] += endpoint["addresses"]
        if hosts != self.hosts:
            lines = (f"{it} {name} {name}.{NAMESPACE}.svc\n" for name, addresses in hosts.items() for it in addresses)
            (self.folder / "dns/new").write_text("127.0.0.1 localhost\n" + "".join(lines))
            (self.folder / "dns/new").replace(self.folder / "dns/hosts")
            self.hosts = dict(hosts)

    def reconcile_pods(self) -> None:
        manifests = {it["metadata"]["uid"]: it for it in self.api.get("pods")["items"] if "nodeName" in it["spec"]}
        for uid, manifest in manifests.items():
            if uid not in self.by_uid:
                name, number = manifest["metadata"]["name"], len(self.by_uid)
                pod = Pod(self.api, manifest, self.folder / f"{number:03}-{name}", number)
                self.by_uid[uid] = self.pods[name] = pod
                binary = self.images[pod.container["image"]]
                self.start_thread(lambda pod=pod, binary=binary: pod.run(binary, self.folder / "dns"))
                # For the script `kubectl`.
                (self.folder / name).unlink(missing_ok=True)
                (self.folder / name).symlink_to(pod.folder)
        for uid, pod in self.by_uid.items():
            if uid not in manifests or "deletionTimestamp" in manifests[uid]["metadata"]:
                pod.is_deleted.set()
