"""Runs unmodified Redis libraries against three nodes, while nodes are killed. See `scripts/test --help`.

Each node has one application per language, which connects to database 1 of this node. An application repeats the
operations of all its workloads, and prints each result as a line of JSON (`checks.Operation`). A phase ends when all
workloads have made progress, so a slow machine only takes longer. Job queues have their own processes (job_queue.py).
"""

import argparse
import contextlib
import json
import math
import os
import signal
import ssl
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import checks
from job_queue import JobQueue

HERE = Path(__file__).resolve().parent
NODES = {1, 2, 3}
COMMANDS = {
    "python": [sys.executable, HERE / "python/application.py"],
    "node": ["node", HERE / "node/application.js"],
    "php": ["php", "-d", "display_errors=stderr", HERE / "php/application.php"],
}
QUEUES = {
    **{it: [sys.executable, HERE / "python/queues.py", it] for it in ["celery", "rq", "dramatiq", "huey", "channels"]},
    "arq": [f"{sys.prefix}-arq/bin/python", HERE / "python/queues.py", "arq"],
    **{it: ["node", HERE / "node/queues.js", it] for it in ["bull", "bullmq", "bee-queue"]},
    "sidekiq": ["ruby", HERE / "ruby/queues.rb"],
}
# Many times the duration of a failover, of the expiry of an abandoned lock, and of the backoff of a library.
TIMEOUT_SECONDS = 120
# Time for a job to run although an incident would explain its loss. Only the report depends on it.
LATE_JOB_SECONDS = 10


def wait_until_empty(problems):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while remaining := problems():
        checks.require(time.monotonic() < deadline, "timeout:\n  " + "\n  ".join(remaining))
        time.sleep(0.2)


class Cluster:
    """The nodes of `scripts/cluster`."""

    def __init__(self, directory, port, has_tls):
        self.directory, self.port, self.first_kill = directory, port, math.inf
        self.ca = str(directory.resolve() / "tls/ca.crt") if has_tls else None

    def control(self, action, *words):
        command = [HERE / "../../scripts/cluster", action, "--dir", self.directory, *map(str, words)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def start(self):
        self.control("up", len(NODES), "--port", self.port, *(["--tls"] if self.ca else []))

    def stop(self):
        self.control("down")

    def urls(self, node):
        port = self.port + node - 1
        if self.ca:
            return {
                # Celery demands the parameter.
                "REDIS_URL": f"rediss://127.0.0.1:{port + 1000}/1?ssl_cert_reqs=required",
                "CLUSTER_URL": f"rediss://127.0.0.1:{port}",
                "SSL_CERT_FILE": self.ca,
                "NODE_EXTRA_CA_CERTS": self.ca,
            }
        return {"REDIS_URL": f"redis://127.0.0.1:{port + 1000}/1", "CLUSTER_URL": f"redis://127.0.0.1:{port}"}

    def phases(self):
        """Starts each phase, and yields its name and the live nodes."""
        yield "undisturbed", NODES
        for role in ["leader", "follower"]:
            leader = self.stable_leader()
            victim = leader if role == "leader" else max(NODES - {leader})
            self.first_kill = min(self.first_kill, time.monotonic())
            self.control("kill", victim)
            yield f"node {victim} killed, {role} of database 1", NODES - {victim}
            self.control("start", victim)
            yield f"node {victim} started", NODES

    def status(self, node):
        https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.ca))
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}), https)
        url = f"{'https' if self.ca else 'http'}://127.0.0.1:{self.port + 2000 + node - 1}/api/status?cluster"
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


class Server:
    """A server that runs already, in place of all nodes. It is never killed."""

    def __init__(self, directory, url):
        self.directory, self.url, self.first_kill = directory, url, math.inf

    def start(self):
        for node in NODES:
            (self.directory / str(node)).mkdir(parents=True, exist_ok=True)

    def stop(self):
        pass

    def urls(self, _node):
        return {"REDIS_URL": self.url}

    def phases(self):
        return [("undisturbed", NODES)] * 5


class Application:
    """A process with the workloads of one language. Its first line has their names."""

    def __init__(self, language, node, cluster):
        self.node, self.workloads, self.operations = node, [], []
        self.path, self.offset = cluster.directory / f"{node}/{language}.jsonl", 0
        settings = cluster.urls(node) | {
            "NODE_NUMBER": str(node),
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
        if self.node not in live:
            return
        checks.require(self.process.poll() is None, f"{self.process.args[-1]} of node {self.node} has terminated")
        self.read()
        if not self.workloads:
            yield f"{self.process.args[-1]} of node {self.node} has not started"
        for name in self.workloads:
            recent = [it for it in self.operations if it.workload == name and it.start >= since]
            if not checks.has_progress(recent, live):
                yield f"no progress of {name} at node {self.node}: {recent[-1:]}"


def await_progress(phase, programs, live):
    since = time.monotonic()
    wait_until_empty(lambda: [text for it in programs for text in it.stalled_workloads(since, live)])
    print(f"{phase}: progress of all workloads after {time.monotonic() - since:.1f} s", flush=True)


def await_jobs(queues, late_seconds):
    """Waits until all jobs so far have run once, or incidents explain why not. Returns the start of the wait."""
    until = time.monotonic()

    def problems():
        is_early = time.monotonic() < until + late_seconds
        anomalies = [(queue.name, it) for queue in queues for it in queue.anomalies(until)]
        waiting = [f"{queue.name}: no answer for {it}" for queue in queues for it in queue.unanswered(until)]
        return waiting + [f"{name}: {it}" for name, it in anomalies if not it.cause or is_early and not it.job.runs]

    wait_until_empty(problems)
    return until


def check_applications(applications, first_kill):
    histories = {}
    for application in applications:
        application.read()
        for operation in application.operations:
            histories.setdefault(operation.workload, []).append(operation)
    for name, history in sorted(histories.items()):
        errors_count = sum(it.error is not None for it in history)
        print(f"  {name:32} {len(history):5} operations, {errors_count:3} errors", flush=True)
        checks.check(history, first_kill)


def run(cluster, names):
    applications, queues = [], []
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.stop)
        cluster.start()
        if "bullmq" in names:
            command = ["node", HERE / "node/count_workers.js", *(cluster.urls(it)["REDIS_URL"] for it in NODES)]
            counted = subprocess.run(command, timeout=TIMEOUT_SECONDS, check=False)
            checks.require(counted.returncode == 0, "getWorkers() of BullMQ misses workers of other nodes")
        for name in names:
            if name in QUEUES:
                urls = {node: cluster.urls(node)["REDIS_URL"] for node in NODES}
                queues.append(JobQueue(name, QUEUES[name], urls, cluster.directory))
                cleanup.callback(queues[-1].stop)
            else:
                for node in NODES:
                    applications.append(Application(name, node, cluster))
                    cleanup.callback(applications[-1].stop)
        for phase, live in cluster.phases():
            await_progress(phase, applications + queues, live)
            # Otherwise the incidents of the next kill could explain the jobs that are missing now.
            if live == NODES:
                await_jobs(queues, late_seconds=0)
        until = await_jobs(queues, LATE_JOB_SECONDS)
        for queue in queues:
            queue.report(until)
    check_applications(applications, cluster.first_kill)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("--port", type=int, help="cluster port of the first node")
    target.add_argument("--url", help="redis://HOST:PORT/DATABASE: an empty database of a running server; no kills")
    parser.add_argument("--tls", action="store_true", help="nodes require TLS; for the applications python and node")
    parser.add_argument("--out", type=Path, required=True, help="directory for logs and histories")
    parser.add_argument("names", nargs="+", choices=[*COMMANDS, *QUEUES], help="applications and job queues")
    args = parser.parse_args()
    if args.tls and (args.url or not set(args.names) <= {"python", "node"}):
        parser.error("--tls needs --port, and supports only python and node")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        run(Server(args.out, args.url) if args.url else Cluster(args.out, args.port, args.tls), args.names)
    except checks.Failure as failure:
        sys.exit(f"{failure}\nlogs and histories are in {args.out}")


if __name__ == "__main__":
    main()
