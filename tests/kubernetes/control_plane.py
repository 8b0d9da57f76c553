"""etcd, the API server, the controller manager and the scheduler of Kubernetes, with six machines in three zones."""

import contextlib
import json
import os
import secrets
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from container import Object

SERVER = "https://127.0.0.1:6443"
NAMESPACE = "default"
ZONE_LABEL = "topology.kubernetes.io/zone"
CONTROLLERS = "statefulset,job,garbagecollector,serviceaccount,endpointslice,persistentvolume-binder,pvc-protection"
# Only ends a test that hangs: many times the longest step.
WAIT_SECONDS_MAX = 600

T = TypeVar("T")


def wait_for(description: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {description}")
        time.sleep(0.5)
    return result


class Conflict(OSError):
    """A precondition of a request does not hold."""


class ControlPlane:
    """Uses the default ports, so it needs its own network namespace. Sets KUBECONFIG for `kubectl` and `helm`."""

    def __init__(self, folder: Path, cleanup: contextlib.ExitStack) -> None:
        self.folder, self.cleanup, self.token = folder, cleanup, secrets.token_hex()
        folder.mkdir()
        self.start_api_server()
        options = f"--kubeconfig={os.environ['KUBECONFIG']} --leader-elect=false --secure-port=0"
        self.start(f"kube-controller-manager {options} --controllers={CONTROLLERS} --pvclaimbinder-sync-period=2s")
        self.start(f"kube-scheduler {options}")
        labels = {"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted"}
        self.request("PATCH", f"/api/v1/namespaces/{NAMESPACE}", {"metadata": {"labels": labels}})
        for number in range(6):
            name = f"machine-{number}"
            metadata = {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE_LABEL: f"zone-{number // 2}"}}
            status = {"capacity": {"cpu": "64", "memory": "256Gi", "pods": "100"}}
            self.request("POST", "/api/v1/nodes", {"metadata": metadata, "status": status})
        wait_for("the controllers", lambda: self.get("serviceaccounts/default"))

    def start_api_server(self) -> None:
        subprocess.run(["openssl", "genrsa", "-out", "accounts.key"], cwd=self.folder, check=True, capture_output=True)
        (self.folder / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        self.start("etcd --data-dir=etcd --unsafe-no-fsync")
        self.start(
            "kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=. --bind-address=127.0.0.1 "
            "--advertise-address=10.1.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24 "
            "--token-auth-file=tokens --service-account-issuer=test --service-account-key-file=accounts.key "
            "--service-account-signing-key-file=accounts.key --disable-admission-plugins=TaintNodesByCondition "
            "--feature-gates=PodTopologyLabelsAdmission=true"
        )
        authority = self.folder / "apiserver.crt"
        config = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(authority)}}],
        }
        path = self.folder / "kubeconfig"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        os.environ.update(KUBECONFIG=str(path), KUBECACHEDIR=str(self.folder / "cache"))

        def answers() -> Object | None:
            with contextlib.suppress(OSError):
                self.tls = ssl.create_default_context(cafile=authority)
                return self.request("GET", f"/api/v1/namespaces/{NAMESPACE}")
            return None

        wait_for("the API server", answers)

    def start(self, command: str) -> None:
        words = command.split()
        with (self.folder / f"{words[0]}.log").open("w") as log:
            process = subprocess.Popen(words, cwd=self.folder, stdout=log, stderr=log)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)

    def request(self, method: str, path: str, body: Object | None = None) -> Object | None:
        """Returns None if the object does not exist. A relative path is one in the namespace."""
        url = SERVER + (path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}")
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=60) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise (Conflict if error.code == 409 else OSError)(f"{method} {path}: {error.read().decode()}") from error

    def get(self, path: str) -> Object | None:
        return self.request("GET", path)

    def secret(self, name: str) -> Object | None:
        return self.get(f"secrets/{name}")
