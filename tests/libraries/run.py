"""Runs unmodified Redis libraries against three nodes, while nodes are killed. See `scripts/test --help`.

Each node has one application per language, which connects to database 1 of this node. An application repeats the
operations of all its workloads, and prints each result as a line of JSON (`checks.Operation`). A phase ends when all
workloads have made progress, so a slow machine only takes longer.
"""

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import checks

HERE = Path(__file__).resolve().parent
NODES = {1, 2, 3}
COMMANDS = {
    "python": [sys.executable, HERE / "python/application.py"],
    "node": ["node", HERE / "node/application.js"],
}
# Many times the duration of a failover, of the expiry of an abandoned lock, and of the backoff of a library.
TIMEOUT_SECONDS = 120


def wait_until_empty(problems):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while remaining := problems():
        checks.require(time.monotonic() < deadline, "timeout:\n  " + "\n  ".join(remaining))
        time.sleep(0.2)


class Cluster:
    """The nodes of `scripts/cluster`."""

    def __init__(self, directory, port):
        self.directory, self.port = directory, port

    def control(self, *words):
        command = [HERE / "../../scripts/cluster", *map(str, words), "--dir", self.directory]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def status(self, node):
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        url = f"http://127.0.0.1:{self.port + 2000 + node - 1}/api/status?cluster"
        with without_proxy.open(url, timeout=TIMEOUT_SECONDS) as response:
            return json.load(response)

    def stable_leader(self):
        """Waits until the cluster can lose a node. Returns the leader of database 1."""
        leader = None

        def problems():
            nonlocal leader
            statuses = [self.status(node) for node in NODES]
            leader = next((it["leader"] for it in statuses[0]["partitions"] if it["database"] == 1), None)
            reasons = [reason for status in statuses for reason in status["not_ready"]]
            return reasons if leader else ["database 1 has no leader"]

        wait_until_empty(problems)
        return int(leader.removeprefix("n"))


class Application:
    """A process with the workloads of one language. Its first line has their names."""

    def __init__(self, language, node, cluster):
        self.node, self.workloads, self.operations = node, [], []
        self.path, self.offset = cluster.directory / f"{node}/{language}.jsonl", 0
        port = cluster.port + node - 1
        settings = {
            "NODE_NUMBER": str(node),
            "REDIS_URL": f"redis://127.0.0.1:{port + 1000}/1",
            "CLUSTER_URL": f"redis://127.0.0.1:{port}",
            "LOCK_SECONDS": str(checks.LOCK_SECONDS),
            "RATE_LIMIT": str(checks.RATE_LIMIT),
        }
        with self.path.open("w") as out, self.path.with_suffix(".log").open("w") as log:
            self.process = subprocess.Popen(COMMANDS[language], env=os.environ | settings, stdout=out, stderr=log)

    def stop(self):
        self.process.kill()
        self.process.wait()

    def read(self):
        with self.path.open("rb") as file:
            file.seek(self.offset)
            while (line := file.readline()).endswith(b"\n"):
                if self.offset == 0:
                    self.workloads = json.loads(line)
                else:
                    self.operations.append(checks.Operation(node=self.node, **json.loads(line)))
                self.offset += len(line)

    def stalled_workloads(self, since, live):
        checks.require(self.process.poll() is None, f"{self.process.args[1]} of node {self.node} has terminated")
        self.read()
        if not self.workloads:
            yield f"{self.process.args[1]} of node {self.node} has not started"
        for name in self.workloads:
            recent = [it for it in self.operations if it.workload == name and it.start >= since]
            if not checks.has_progress(recent, live):
                yield f"no progress of {name} at node {self.node}: {recent[-1:]}"


def await_progress(phase, applications, live):
    since = time.monotonic()
    connected = [it for it in applications if it.node in live]
    wait_until_empty(lambda: [text for it in connected for text in it.stalled_workloads(since, live)])
    print(f"{phase}: progress of all workloads after {time.monotonic() - since:.1f} s", flush=True)


def run_phases(cluster, applications):
    """Returns the time of the first kill."""
    await_progress("undisturbed", applications, NODES)
    kill_times = []
    for role in ["leader", "follower"]:
        leader = cluster.stable_leader()
        victim = leader if role == "leader" else max(NODES - {leader})
        kill_times.append(time.monotonic())
        cluster.control("kill", victim)
        await_progress(f"node {victim} killed, {role} of database 1", applications, NODES - {victim})
        cluster.control("start", victim)
        await_progress(f"node {victim} started", applications, NODES)
    return kill_times[0]


def run(cluster, languages):
    applications = []
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.control, "down")
        cluster.control("up", len(NODES), "--port", cluster.port)
        for language in languages:
            for node in NODES:
                applications.append(Application(language, node, cluster))
                cleanup.callback(applications[-1].stop)
        first_kill = run_phases(cluster, applications)
    histories = {}
    for application in applications:
        application.read()
        for operation in application.operations:
            histories.setdefault(operation.workload, []).append(operation)
    for name, history in sorted(histories.items()):
        errors_count = sum(it.error is not None for it in history)
        print(f"  {name:32} {len(history):5} operations, {errors_count:3} errors", flush=True)
        checks.check(history, first_kill)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True, help="cluster port of the first node")
    parser.add_argument("--out", type=Path, required=True, help="directory for logs and histories")
    parser.add_argument("languages", nargs="+", choices=COMMANDS)
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        run(Cluster(args.out, args.port), args.languages)
    except checks.Failure as failure:
        sys.exit(f"{failure}\nlogs and histories are in {args.out}")


if __name__ == "__main__":
    main()
