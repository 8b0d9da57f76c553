"""Operates the chart and the example in Kubernetes, while a client writes. No acknowledged write may be lost.

Needs root, and its own namespaces for the network and for processes: see `scripts/test kubernetes`. HOARD_BIN and
HOARD_RELEASED_BIN are the binaries of this release and of the last one. Logs and volumes stay in the empty folder OUT.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import statistics
import subprocess
import threading
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import container
import yaml
from container import Object
from control_plane import (
    NAMESPACE,
    WAIT_SECONDS_MAX,
    ZONE_LABEL,
    ControlPlane,
    wait_for,
)
from kubelet import Kubelet
from last_release import COMMIT, RELEASED
from writer import Client, Writer

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
OUT = Path(os.environ["OUT"]).resolve()
CHART = "packaging/helm"
EXAMPLE = "examples/kubernetes/hoard.yaml"
VERSION = yaml.safe_load((ROOT / CHART / "Chart.yaml").read_text())["appVersion"]

api: ControlPlane
kubelet: Kubelet


def setUpModule() -> None:
    global api, kubelet
    assert socket.if_nameindex() == [(1, "lo")], "this test needs its own network namespace"
    os.umask(0o022)
    os.environ.update(KUBECTL=shutil.which("kubectl"), PODS=str(OUT / "pods"), no_proxy="*", NO_PROXY="*")
    os.environ["PATH"] = f"{HERE / 'bin'}:{os.environ['PATH']}"
    shell("ip link set lo up")
    cleanup = unittest.enterModuleContext(contextlib.ExitStack())
    api = ControlPlane(OUT / "control-plane", cleanup)
    images = {f"hoard:{RELEASED}": "HOARD_RELEASED_BIN", f"hoard:{VERSION}": "HOARD_BIN"}
    kubelet = Kubelet(api, {name: Path(os.environ[it]).resolve() for name, it in images.items()}, OUT / "pods", cleanup)
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    api.request("POST", "persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": spec})


def attempt(script: str) -> subprocess.CompletedProcess[str]:
    command = ["bash", "-euo", "pipefail", "-c", script]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def shell(script: str) -> str:
    result = attempt(script)
    assert result.returncode == 0, f"{script}\n{result.stdout}{result.stderr}"
    return result.stdout


def commands_in(message: str) -> str:
    """Returns the first indented block of a message of the chart."""
    return re.search(r"\n\n((?:  .*\n)+)", message)[1]


def confirmation_in(message: str) -> str:
    return re.search(r"confirm=\d+", message)[0]


def log_of(job: str) -> str:
    pod = [it for name, it in kubelet.pods.items() if name.startswith(f"{job}-")][-1]
    return (pod.folder / "log").read_text()


def create_secret(name: str, data: dict[str, str]) -> None:
    api.request("POST", "secrets", container.secret(name, data))


@contextlib.contextmanager
def deleted(names: list[str], stop_signal: signal.Signals) -> Iterator[None]:
    """Deletes the pods. Meanwhile, new ones stay pending unless they tolerate the taint `lost`."""
    shell("kubectl taint nodes --all lost:NoSchedule")
    try:
        for name in names:
            kubelet.pods[name].stop_signal = stop_signal
        shell(f"kubectl delete pods {' '.join(names)}")
        yield
    finally:
        shell("kubectl taint nodes --all lost-")


@contextlib.contextmanager
def refused_connections(service: str) -> Iterator[list[str]]:
    """Collects the addresses that refuse a client. Like kube-proxy, it learns of changes of the Service late."""
    refused: list[str] = []
    is_stopped = threading.Event()

    def connect() -> None:
        while (addresses := kubelet.hosts[service]) and not is_stopped.wait(1):
            for address in addresses:
                try:
                    socket.create_connection((address, 7379), timeout=5).close()
                except OSError:
                    refused.append(address)

    kubelet.start_thread(connect)
    try:
        yield refused
    finally:
        is_stopped.set()


class ClusterTest(unittest.TestCase):
    """Steps for one StatefulSet, `name`, and its client."""

    def setUp(self) -> None:
        self.addCleanup(shell, "helm list --short | xargs -r helm uninstall; kubectl delete statefulsets,jobs --all")

    def client(self, **options: Any) -> Client:
        service = self.name
        if "password" not in options:
            options["password"] = container.read_secret(api.secret, service)["password"].decode()
        return Client(lambda: kubelet.hosts.get(service, []), {"port": 7379} | options)

    def start_writer(self, **options: Any) -> None:
        self.writer = Writer(self.client(**options))
        self.addCleanup(self.writer.stop)

    def hoard(self, arguments: str) -> str:
        return shell(f"kubectl exec {self.name}-0 -- hoard {arguments}")

    def status(self) -> Object:
        return json.loads(self.hoard("status --json"))

    def wait_for_pods(self) -> int:
        """Returns their number."""

        def count() -> int | None:
            it = api.get(f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/{self.name}")
            counts = {it["status"].get(key) for key in ["replicas", "readyReplicas", "updatedReplicas"]}
            is_current = it["status"].get("observedGeneration") == it["metadata"]["generation"]
            return it["spec"]["replicas"] if is_current and counts == {it["spec"]["replicas"]} else None

        return wait_for(f"the pods of {self.name}", count)

    def verify(self, step: str) -> None:
        """Waits until the cluster is complete and accepts writes, and reads all keys."""
        count = self.wait_for_pods()
        wait_for("a ready cluster", lambda: attempt(f"kubectl exec {self.name}-0 -- hoard ready").returncode == 0)
        self.assertEqual(sorted(it["name"] for it in self.status()["members"]), self.pod_names(count))
        self.verify_keys(step)

    def verify_keys(self, step: str) -> None:
        self.writer.wait_for_progress()
        numbers = list(self.writer.acknowledged)
        self.assertEqual(self.writer.client.lost(numbers), [], step)
        print(f"  {step}: {len(numbers)} writes kept, {self.writer.failed_count} attempts failed so far", flush=True)

    def pod_names(self, count: int) -> list[str]:
        return [f"{self.name}-{it}" for it in range(count)]

    def delete_pods(self, names: list[str]) -> None:
        old = [kubelet.pods[it] for it in names]
        # All end before the first returns. Otherwise they would hand over their keys to it, and need no volumes.
        with deleted(names, signal.SIGTERM):
            pass
        wait_for("new pods", lambda: all(kubelet.pods[it.name] is not it for it in old))


class ChartTest(ClusterTest):
    def install(self, release: str, values: str, chart: str | Path = CHART) -> str:
        self.release, self.name = release, f"{release}-scatterhoard"
        return shell(f"helm install {release} '{chart}' --set 'image.repository=hoard,{values}'")

    def upgrade_command(self, values: str) -> str:
        return f"helm upgrade {self.release} {CHART} --reuse-values --set '{values}'"

    def upgrade(self, values: str) -> str:
        return shell(self.upgrade_command(values))

    def refused(self, values: str, message: str) -> str:
        result = attempt(self.upgrade_command(values))
        self.assertNotEqual(result.returncode, 0, values)
        self.assertIn(message, result.stderr)
        return result.stderr

    def back_up(self, job: str) -> list[str]:
        """Runs the CronJob, and returns the values of `restore.from` that it prints, the latest first."""
        shell(f"kubectl create job {job} --from=cronjob/{self.name}-backup")
        shell(f"kubectl wait job/{job} --for=condition=Complete --timeout={WAIT_SECONDS_MAX}s")
        return re.findall(r"restore\.from=\S+", log_of(job))

    def lose_the_largest_zone(self) -> None:
        self.hoard("rebalance")
        status = self.status()
        zones = {it["name"]: it["zone"] for it in status["members"]}
        self.assertEqual(zones, {it: kubelet.pods[it].manifest["metadata"]["labels"][ZONE_LABEL] for it in zones})
        for partition in status["partitions"]:
            self.assertEqual(sorted(zones[it] for it in partition["planned"]), ["zone-0", "zone-1", "zone-2"])
        names = [name for name, zone in zones.items() if zone == statistics.mode(zones.values())]
        self.assertEqual(len(names), 2)
        with deleted(names, signal.SIGKILL):
            self.verify_keys("lose a zone")
            self.refused("podLabels.a=b", "Only 3 of 5 pods are ready")

    def test_a_release_keeps_its_keys_from_installation_to_restore(self) -> None:
        backups = "backup.enabled=true,backup.existingClaim=backups,backup.keep=2"
        shell(f"git archive --prefix=released/ {COMMIT}:{CHART} | tar --extract --directory '{OUT}'")
        # With --reuse-values, all upgrades of this release lack the values that were added since.
        self.install("cache", f"image.tag={RELEASED},maxmemoryPolicy=allkeys-lru,{backups}", OUT / "released")
        self.start_writer()
        self.verify(f"install {RELEASED}")

        without_reuse = attempt(f"helm upgrade cache {CHART} --set 'image.repository=hoard,{backups}'")
        self.assertIn("Set maxmemoryPolicy=allkeys-lru to keep that", without_reuse.stderr)
        notes = self.upgrade("image.tag=")
        self.assertIn("(allkeys-lru)", notes)
        self.assertIn("redis://cache-scatterhoard.default.svc:7379", notes)
        printed = shell(re.search(r"export REDISCLI_AUTH=.*", notes)[0] + '; echo -n "$REDISCLI_AUTH"')
        self.assertEqual(printed, self.writer.client.options["password"])
        self.verify("update")
        self.assertEqual({it["version"][: len(VERSION)] for it in self.status()["members"]}, {VERSION})
        self.hoard("upgrade")

        self.upgrade("replicaCount=5")
        self.verify("5 nodes")
        self.lose_the_largest_zone()
        self.verify("the zone returns")
        self.refused("replicaCount=3", "first set replicaCount=4")
        self.refused("replicaCount=4,podLabels.a=b", "two would stop at once")
        self.upgrade("replicaCount=4")
        self.wait_for_pods()
        # The pods are ready, but the replicas of the removed node are still missing: the hook must wait for them.
        self.upgrade("replicaCount=3")
        self.assertNotIn(f"{self.name}-4", [it["name"] for it in self.status()["members"]])
        self.verify("3 nodes")

        self.delete_pods([f"{self.name}-1"])
        self.verify("delete one pod")
        self.delete_pods(self.pod_names(3))
        self.verify("delete all pods")

        saved = self.back_up("first") + self.back_up("second")[:1]
        numbers = list(self.writer.acknowledged)
        latest, *others = self.back_up("third")
        self.assertEqual(others, saved[1:])
        self.assertEqual(len(list(OUT.glob(f"pods/volumes/backups-*/{self.name}/*"))), 2)
        self.verify("back up")
        self.restore("copy", f"backup.existingClaim=backups,{latest}", numbers)

    def restore(self, release: str, values: str, numbers: list[int], **options: Any) -> None:
        """Installs a second release beside the first. Nothing writes to it."""
        self.install(release, values)
        self.assertEqual(self.client(**options).lost(numbers), [])
        print(f"  restore: {len(numbers)} writes kept", flush=True)

    def test_a_single_node_with_tls_grows_and_gets_volumes(self) -> None:
        create_secret("tls", container.certificate("cache.example.com", OUT))
        tls = {"port": 6379, "ssl": True, "ssl_ca_certs": OUT / "ca.crt", "ssl_check_hostname": False}
        tls |= {"ssl_certfile": OUT / "tls.crt", "ssl_keyfile": OUT / "tls.key"}
        values = (
            "standalone=true,tls.enabled=true,tls.existingSecret=tls,tls.serverName=cache.example.com,"
            "extraEnv[0].name=HOARD_TLS_CLIENT_CA,extraEnv[0].value=/etc/hoard-tls/ca.crt,backup.existingClaim=backups"
        )
        self.install("small", f"{values},replicaCount=1,cluster.minReplicas=1,persistence.enabled=false")
        self.start_writer(**tls)
        self.verify("one node")
        self.refused("podLabels.a=b", "all keys are lost")
        self.refused("persistence.enabled=true", "First upgrade with replicaCount=3")
        self.upgrade("replicaCount=3")
        self.verify("3 nodes")

        shell(commands_in(self.refused("persistence.enabled=true", "cannot add volumes")))
        self.refused("persistence.enabled=true,cluster.replicas=5", "hoard replicas 5 --min 1")
        shell(commands_in(self.upgrade("persistence.enabled=true,backup.enabled=true")))
        self.verify("add volumes")
        self.delete_pods(self.pod_names(3))
        self.verify("delete all pods")
        numbers = list(self.writer.acknowledged)
        values += f",{self.back_up('encrypted')[0]},users.acl=user default on >own ~* &* +@all"
        self.restore("small-copy", values, numbers, password="own", **tls)

    def test_a_cache_in_memory_continues_after_a_container_restarts_beside_an_absent_pod(self) -> None:
        self.install("memory", "persistence.enabled=false,cluster.lostMajority=continue,auth.enabled=false")
        self.start_writer(password=None)
        self.verify("install")
        with self.writer.client.connect() as client:
            self.assertEqual(client.config_get("lost-majority"), {"lost-majority": "continue"})
        self.refused("cluster.lostMajority=wait", "CONFIG SET lost-majority wait")
        self.refused("auth.enabled=true", "locked out")
        self.upgrade("backup.enabled=true,backup.existingClaim=backups")
        self.assertEqual(len(self.back_up("open")), 1)

        with deleted([f"{self.name}-2"], signal.SIGKILL):
            # Both remaining nodes now have each acknowledged write, so `continue` gives up none.
            self.verify_keys("lose a pod")
            pod = kubelet.pods[f"{self.name}-1"]
            pod.must_crash.set()
            wait_for("the end of the container", lambda: not pod.must_crash.is_set())
            self.verify_keys("restart a container")
        self.verify("the pod returns")

    def test_changes_are_refused_with_steps_that_work(self) -> None:
        storage_class = {"metadata": {"name": "expandable"}, "provisioner": "test", "allowVolumeExpansion": True}
        api.request("POST", "/apis/storage.k8s.io/v1/storageclasses", storage_class)
        self.install("strict", "persistence.storageClass=expandable")
        self.start_writer()
        self.verify("install")
        create_secret("other", {"peers": "b" * 32})
        for values, message in {
            "replicaCount=2": "cannot fall below 3",
            "fullnameOverride=other": "Set fullnameOverride=strict-scatterhoard",
            "cluster.replicas=5": "hoard replicas 5 --min 2",
            "cluster.replicas=2": "hoard replicas 2 --min 2 --yes",
            "cluster.lostMajority=continue": "CONFIG SET lost-majority continue",
            "standalone=true": "standalone cannot change",
            "extraEnv[0].name=HOARD_MAX_VALUE,extraEnv[0].value=1mb": "HOARD_MAX_VALUE in extraEnv cannot change",
            "extraEnv[0].name=HOARD_PARTITIONS,extraEnv[0].value=auto": "hoard partitions auto",
            "persistence.enabled=false": "cannot be turned off",
            "persistence.storageClass=other": "storageClass of existing volumes",
            "persistence.storageClass=,useGlobal=true,global.storageClass=other": "storageClass of existing volumes",
            "persistence.size=4Gi": "cannot fall below 5Gi",
            "resources.limits.memory=1Gi": "from 1024mb to 426mb",
            "maxmemoryPolicy=volatile-lru": "evicts keys that noeviction keeps",
            "tls.enabled=true,tls.existingSecret=other": "tls.mode=optional",
            "restore.from=a,backup.existingClaim=backups": "only to `helm install`",
            "tls.enabled=true,tls.existingSecret=other,tls.clientSecret=missing": "does not exist",
            "auth.enabled=false": "everyone who reaches a pod",
            "auth.existingSecret=missing": "does not exist",
            "auth.existingSecret=strict-scatterhoard": "Helm would then delete",
            "peers.existingSecret=other": "would reject each other",
        }.items():
            with self.subTest(values):
                self.refused(values, message)
        template = f"helm template strict {CHART} --set image.repository=hoard,maxmemoryPolicy=noeviction"
        self.assertRegex(attempt(f"{template} | kubectl replace --dry-run=server -f -").stderr, "-peers.*immutable")
        for name in [self.name, f"{self.name}-peers"]:
            shell(f"kubectl delete secret {name}")
            self.refused("podLabels.a=b", "was deleted")
            shell("helm get manifest strict | kubectl apply --server-side --field-manager=helm -f -")

        shell(commands_in(self.refused("persistence.size=6Gi", "does not expand")))
        self.upgrade("persistence.size=6Gi")
        self.verify("expand the volumes")

        shell(commands_in(self.refused("cluster.minReplicas=1", "hoard replicas 3 --min 1")))
        self.assertEqual(self.status()["replication"]["enforced_min_replicas"], 1)

        values = "persistence.mode=always,cluster.minReplicas=1,users.acl=user shop on >secret ~* +@all"
        refusal = self.refused(values, "ACL LOAD")
        shell(commands_in(refusal))
        with refused_connections(self.name) as refused:
            self.upgrade(f"{values},{confirmation_in(refusal)}")
            self.verify("change the mode, the minimum and the users")
        self.assertEqual(refused, [])
        # The confirmation is still among the values, but has expired.
        self.refused("resources.limits.memory=1Gi", "To confirm")
        self.assertEqual(self.status()["persistence"]["mode"], "always")
        with self.writer.client.connect() as client:
            client.acl_load()
            self.assertIn("shop", client.acl_users())

        old = shell(f"kubectl exec {self.name}-0 -- cat /etc/hoard/peers")
        create_secret("both", {"old": old, "new": "c" * 32})
        for keys in commands_in(self.refused("peers.existingSecret=both,peers.key=new", "three times")).split():
            self.upgrade(f"peers.existingSecret=both,{keys}")
            self.verify(keys)
        # With this strategy, the update ends only when the pods are killed below.
        patch = json.dumps({"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None}}})
        shell(f"kubectl patch statefulset {self.name} --patch '{patch}'")
        self.upgrade("peers.otherKey=old")
        self.refused("peers.key=old,peers.otherKey=new", "cannot change yet")

        with deleted(self.pod_names(3), signal.SIGKILL):
            values = "tolerations[0].key=lost,tolerations[0].operator=Exists"
            confirmation = confirmation_in(self.refused(values, "Only 0 of 3 pods are ready"))
            self.refused(f"{values},{confirmation}", "pre-upgrade hooks failed")
            self.assertIn("add --no-hooks", log_of(f"{self.name}-check-ready"))
            self.assertNotIn("lost", shell(f"kubectl get statefulset {self.name} -o yaml"))
        self.verify("kill all pods")

    def test_the_api_server_accepts_all_options_as_restricted(self) -> None:
        values = "--values tests/kubernetes/everything.yaml --values tests/kubernetes/writer.yaml"
        rendered = shell(f"helm template all {CHART} {values}")
        # The others need the definitions of cert-manager and of the Prometheus Operator.
        objects = [it for it in yaml.safe_load_all(rendered) if not re.match("cert-|monitoring", it["apiVersion"])]
        path = OUT / "everything.yaml"
        path.write_text(yaml.safe_dump_all(objects))
        created = shell(f"kubectl create --dry-run=server --validate=strict --warnings-as-errors -f '{path}'")
        self.assertEqual(len(created.splitlines()), len(objects))


class ExampleTest(ClusterTest):
    name = "hoard"

    def create(self, script: str) -> None:
        create_secret("hoard", {"password": "a" * 32, "peers": "b" * 32})
        self.addCleanup(shell, "kubectl delete statefulsets,pvc -l app.kubernetes.io/name=hoard")
        self.addCleanup(shell, "kubectl delete secret hoard")
        shell(f"{script} | kubectl apply -f -")
        self.start_writer()
        self.verify("create")

    def test_the_statefulset_of_the_last_release_can_apply_the_example(self) -> None:
        self.create(f"git show {COMMIT}:{EXAMPLE}")
        shell(f"kubectl apply -f {EXAMPLE}")
        self.verify("apply")
        self.assertEqual({it["zone"] for it in self.status()["members"]}, {"zone-0", "zone-1", "zone-2"})

    def test_the_steps_of_the_manual_add_volumes(self) -> None:
        # The changes that the example names for a cache in memory only.
        edits = [
            "/name: HOARD_DATA_DIR/d; /name: HOARD_FSYNC/d; /^  volumeClaimTemplates:/,$d",
            "s/^      volumes:$/&\\n        - {name: data, emptyDir: {}}/",
        ]
        self.create(f"sed '{'; '.join(edits)}' {EXAMPLE}")
        (page,) = ROOT.glob("docs/**/kubernetes.md")
        shell(re.search(r"# Add volumes to a cluster\n.*?```sh\n(.*?)```", page.read_text(), re.DOTALL)[1])
        self.verify("add volumes")
        self.delete_pods(self.pod_names(3))
        self.verify("delete all pods")


if __name__ == "__main__":
    unittest.main(verbosity=2)
