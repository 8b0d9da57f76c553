"""Checks the chart's Deployment of hoard-writer without Kubernetes. Needs the variables that `scripts/test` sets."""

import functools
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

import container
import redis
from container import Object
from last_release import COMMIT
from nodes import HOARD, HTTP, PATIENCE, Process, until
from servers import PORT
from test_chart import (
    CHART,
    CLIENT_CA,
    EVERYTHING,
    ROOT,
    find_all,
    helm,
    notes,
    pod_templates,
    render,
)
from writer_process import OUTBOX, Writer, execute_in_sqlite

NAME = "cache-scatterhoard-writer"
HOST = "cache-scatterhoard.shop.svc"
MINIMAL = "--set=writer.enabled=true,writer.database.existingSecret=mine,writer.tables={posts}"
ALL = [f"--values={EVERYTHING}", f"--values={EVERYTHING.with_name('writer.yaml')}"]
RULES = "+cluster|slots +select +hoard.pending +hoard.pending.read +del +hoard.invalidate ~*"


def writer_pod(*values: str) -> Object:
    return render(*values)[f"Deployment/{NAME}"]["spec"]["template"]


def prepare(pod: Object, objects: dict[str, Object], root: Path) -> tuple[list[str], dict[str, str]]:
    """Writes the volumes below `root`. Returns the arguments and variables, with free ports on loopback."""

    def secrets(name: str) -> Object:
        return objects[f"Secret/{name}"]

    def localize(text: str) -> str:
        ports = {"6379": PORT, "7379": PORT + 1000, "9379": PORT + 1}
        text = re.sub(rf"(?:{HOST}|0.0.0.0|127.0.0.1):(\d+)", lambda it: f"127.0.0.1:{ports[it[1]]}", text)
        return f"{root}{text}" if text.startswith("/") else text

    (spec,) = pod["spec"]["containers"]
    volumes = {it["name"]: it for it in pod["spec"]["volumes"]}
    for mount in spec["volumeMounts"]:
        folder = root / mount["mountPath"][1:]
        match volumes.get(mount["name"]):
            case {"secret": secret}:
                container.write_secret_volume(secret, secrets, folder)
            case {"configMap": {"name": name}} if name == NAME:
                folder.mkdir(parents=True)
                for file, text in objects[f"ConfigMap/{name}"]["data"].items():
                    (folder / file).write_text(text)
    pod["metadata"]["name"] = "pod"
    variables = container.environment(pod, "127.0.0.1", secrets)
    arguments = [localize(container.expand(it, variables)) for it in spec.get("command", [])[1:]]
    return arguments, {name: localize(it) for name, it in variables.items()}


def start_node(folder: Path, variables: dict[str, str]) -> Process:
    """Starts a single node with the variables of a pod."""
    # Without the names that only the DNS of Kubernetes has.
    omitted = ["HOARD_JOIN", "HOARD_EXCLUSIVE_NAME", "HOARD_ADVERTISE_HOSTNAME", "HOARD_PREFERRED_ENDPOINT_TYPE"]
    kept = {name: it for name, it in variables.items() if name not in omitted}
    return Process(folder, [HOARD, "node"], f"127.0.0.1:{PORT + HTTP}", kept | {"HOARD_STATE_DIR": str(folder)})


class WriterTest(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_release(self, *values: str, queue: str = "default", **client: object) -> None:
        """`client` has the settings with which the application connects."""
        single = "--set=replicaCount=1,cluster.minReplicas=1,persistence.enabled=false"
        objects = render("-n=shop", single, MINIMAL, f"--set-literal=writer.outbox={OUTBOX}", *values)
        data = {"url": f"sqlite://{self.folder}/app.db", "password": "own"} | container.certificate(HOST, self.folder)
        objects["Secret/mine"] = container.secret("mine", data)
        writer, node = (
            objects[it]["spec"]["template"] for it in [f"Deployment/{NAME}", "StatefulSet/cache-scatterhoard"]
        )
        server = start_node(self.folder / "state", prepare(node, objects, self.folder / "node")[1])
        self.addCleanup(server.kill)
        until(server.is_ready)
        probes = find_all(writer, "httpGet")
        self.assertEqual(
            [[{"name": it["port"], "containerPort": 9379}] for it in probes], find_all(writer, "ports") * 3
        )
        process = Writer(*prepare(writer, objects, self.folder / "writer"), self.folder / "writer.log")
        with redis.Redis("127.0.0.1", socket_timeout=PATIENCE, **client) as application:
            execute = functools.partial(execute_in_sqlite, self.folder / "app.db")
            process.check(application, execute, queue, [it["path"] for it in probes])

    def test_it_works_with_the_password_in_a_standalone_cluster(self) -> None:
        password = "a: @/#$(POD_IP)"
        self.run_release(
            "--set=standalone=true", f"--set-literal=auth.password={password}", port=PORT, password=password
        )

    def test_it_works_without_a_password_on_the_cluster_port(self) -> None:
        self.run_release("--set=standalone=true,auth.enabled=false,writer.clusterPort=cluster", port=PORT + 1000)

    def test_it_works_as_a_user_with_a_client_certificate_in_another_database(self) -> None:
        files = {"ssl_ca_certs": "ca.crt", "ssl_certfile": "tls.crt", "ssl_keyfile": "tls.key"}
        tls = {name: str(self.folder / it) for name, it in files.items()} | {"ssl": True, "ssl_check_hostname": False}
        values = [
            "--set=tls.enabled=true,tls.existingSecret=mine,writer.user=writer,writer.existingSecret=mine",
            "--set=writer.clusterDatabase=2,writer.queues={a,b},writer.extraArgs={--strict-keys}",
            f"--set-literal=users.acl=user default off\nuser app on >app +@all ~*\nuser writer on >own {RULES}",
        ]
        self.run_release(*values, CLIENT_CA, queue="b", port=PORT + 1000, db=2, username="app", password="app", **tls)

    def test_texts_arrive_unchanged_and_only_the_secret_has_the_url(self) -> None:
        self.assertEqual(helm("lint", "--strict", *ALL).returncode, 0)
        objects = render(*ALL, "--set=tls.publicAuthority=true")
        self.assertNotIn("db.invalid", str(objects))
        arguments, variables = prepare(objects[f"Deployment/{NAME}"]["spec"]["template"], objects, self.folder)
        self.assertEqual(arguments[-2:], ["--table=a, $(POD_IP)", "--table=-b"])
        self.assertEqual(variables["HOARD_WRITER_DATABASE"], "postgres://app:$(POD_IP)%40@db.invalid/app")

    def test_nodes_and_writers_select_only_their_own_pods(self) -> None:
        objects = render(*ALL)
        ours = {name: objects.pop(name) for name in list(objects) if name.endswith(NAME)}
        self.assertEqual(find_all(objects, "spec"), find_all(render(ALL[0]), "spec"))
        labels = pod_templates(ours)[0]["metadata"]["labels"].items()
        clients = objects["NetworkPolicy/cache-scatterhoard"]["spec"]["ingress"][1]
        self.assertLessEqual(find_all(clients, "matchLabels")[0].items(), labels)
        for name, it in (objects | ours).items():
            selectors = [it["spec"][key] for key in ["selector", "podSelector"] if key in it.get("spec", {})]
            for selector in [] if it["kind"] == "ServiceMonitor" else selectors + find_all(it, "labelSelector"):
                self.assertEqual(selector.get("matchLabels", selector).items() <= labels, name in ours, name)
                self.assertIn("app.kubernetes.io/component", selector.get("matchLabels", selector))
        self.assertNotIn(f"Service/{NAME}", ours)
        self.assertNotIn("hoard", find_all(ours, "replacement")[0])
        closed = render(MINIMAL, "--set=networkPolicy.enabled=true")[f"NetworkPolicy/{NAME}"]
        self.assertNotIn("ingress", closed["spec"])

    def test_a_change_of_what_it_reads_at_its_start_replaces_its_pods(self) -> None:
        before = writer_pod(*ALL)
        self.assertEqual(writer_pod(*ALL), before)
        for name in ["writer.outbox", "writer.database.url", "auth.password", "users.acl"]:
            self.assertNotEqual(writer_pod(*ALL, f"--set-literal={name}=a=b"), before, name)

    def test_it_can_be_added_with_the_reused_values_of_the_last_release(self) -> None:
        chart = shutil.copytree(CHART, self.folder / "chart")
        values = [MINIMAL, "--set=writer.resources.limits.memory=1Gi"]
        text = subprocess.check_output(["git", "show", f"{COMMIT}:packaging/helm/values.yaml"], cwd=ROOT)
        (chart / "values.yaml").write_bytes(text)
        self.assertEqual(render(*values, chart=chart)[f"Deployment/{NAME}"], render(*values)[f"Deployment/{NAME}"])

    def test_invalid_values_are_refused_with_their_names(self) -> None:
        for values, message in {
            "database.existingSecret=": "URL of one database",
            "database.url=sqlite://a": "URL of one database",
            "tables=null": "nothing to do",
            "queues={a-b}": "queues",
            "outbox=outbox.toml": "--set-file",
            "user=a": "need each other",
            "clusterPort=cluster,writer.clusterDatabase=1": "needs writer.clusterPort=any-key",
            "resources.limits.memory=32Mi": "raise writer.resources.limits.memory",
            "extraEnv[0].name=HOARD_WRITER_DATABASE": "which the chart controls",
            "extraVolumes[0].name=tls": "in use",
        }.items():
            self.assertIn(message, helm("template", "cache", MINIMAL, f"--set=writer.{values}").stderr, values)
        self.assertIn("Set writer.user", notes(MINIMAL, "--set=users.acl=user default off"))


if __name__ == "__main__":
    unittest.main()
