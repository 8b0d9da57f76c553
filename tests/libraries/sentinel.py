"""Runs libraries that know only the Sentinel ports, while the node that these name is killed.

Each library has a producer and a worker as in job_queue.py, but without a proxy. They must reconnect by themselves.
"""

import argparse
import contextlib
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import checks
import redis
from job_queue import kill_group
from proxy import start_thread
from run import HERE, NODES, QUEUES, Cluster, wait_until_empty

LIBRARIES = {
    "redis-py": [sys.executable, HERE / "python/queues.py", "stream"],
    "ioredis": ["node", HERE / "node/queues.js", "stream"],
    "celery": QUEUES["celery"],
    "sidekiq": QUEUES["sidekiq"],
    "predis": ["php", HERE / "php/sentinel.php"],
    # scripts/test builds it from go/sentinel.go, next to the virtual environment.
    "redigo": [Path(sys.prefix).with_name("redigo")],
}
# They remove a job when they fetch it, so it is gone if the reply is lost.
FETCH_DESTRUCTIVELY = {"celery", "sidekiq"}
# Celery 5.7.0 stops with this if it loses a connection while it holds a prefetched job, also on Redis.
CELERY_BUG = """Unrecoverable error: AttributeError("'NoneType' object has no attribute 'hostname'")"""
SENTINEL_OFFSET = 3000
KILLS_COUNT = 2
PAUSE_SECONDS = 0.2


class Library:
    """A producer, a worker, and the numbers of their jobs."""

    def __init__(self, name: str, cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
        self.name, self.cluster, self.cleanup, self.started_count = name, cluster, cleanup, 0
        self.acknowledged: set[int] = set()
        self.ran: set[int] = set()
        self.at_risk: set[int] = set()
        self.errors: list[str] = []
        self.stopped = threading.Event()
        self.producer, self.worker = self.start("producer"), self.start("worker")
        cleanup.callback(self.stopped.set)
        start_thread(self.produce)
        start_thread(self.record_runs)

    def start(self, role: str) -> subprocess.Popen[str]:
        ports = " ".join(map(str, sentinel_ports(self.cluster)))
        environment = os.environ | {"NODE_NUMBER": "1", "REDIS_URL": "", "SENTINEL_PORTS": ports}
        with (self.cluster.directory / f"{self.name}-{role}.log").open("w") as log:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log, "text": True}
            process = subprocess.Popen([*LIBRARIES[self.name], role], env=environment, process_group=0, **pipes)
        self.cleanup.callback(kill_group, process)
        return process

    def produce(self) -> None:
        for job in itertools.count():
            self.started_count = job + 1
            print(f"job-{job} 0", file=self.producer.stdin, flush=True)
            if (answer := self.producer.stdout.readline().strip()) == "ok":
                self.acknowledged.add(job)
            else:
                self.errors.append(answer)
            if self.stopped.wait(PAUSE_SECONDS):
                return

    def record_runs(self) -> None:
        for line in self.worker.stdout:
            if line.startswith("ran job-"):
                self.ran.add(int(line.removeprefix("ran job-")))

    def record_kill(self) -> None:
        if self.name in FETCH_DESTRUCTIVELY:
            self.at_risk |= set(range(self.started_count)) - self.ran

    def restart_after_known_bug(self) -> None:
        if CELERY_BUG in (self.cluster.directory / f"{self.name}-worker.log").read_text():
            print(f"  the worker of {self.name} is started again: {CELERY_BUG}", flush=True)
            kill_group(self.worker)
            self.worker.wait()
            self.record_kill()
            self.worker = self.start("worker")
            start_thread(self.record_runs)

    def problems(self, first: int) -> list[str]:
        """Empty if enough jobs from `first` on have run, and all acknowledged ones before these."""
        self.restart_after_known_bug()
        checks.require(self.producer.poll() is None and self.worker.poll() is None, f"{self.name} has exited")
        recent = sorted(job for job in self.ran & self.acknowledged if job >= first)[: checks.PROGRESS_COUNT_MIN]
        if len(recent) < checks.PROGRESS_COUNT_MIN:
            return [f"no progress of {self.name}: {self.errors[-1:]}"]
        missing = self.acknowledged - self.ran - self.at_risk
        return [f"job {job} of {self.name} has not run" for job in missing if job < recent[-1]]


def sentinel_ports(cluster: Cluster) -> list[int]:
    return [cluster.port + SENTINEL_OFFSET + node - 1 for node in sorted(NODES)]


def await_progress(phase: str, libraries: list[Library]) -> None:
    since, firsts = time.monotonic(), {it: it.started_count for it in libraries}
    wait_until_empty(lambda: [text for it, first in firsts.items() for text in it.problems(first)])
    print(f"{phase}: progress of all libraries after {time.monotonic() - since:.1f} s", flush=True)


def await_ready(cluster: Cluster) -> None:
    wait_until_empty(lambda: [reason for node in NODES for reason in cluster.status(node)["not_ready"]])


def run(cluster: Cluster, names: list[str], roles: str) -> None:
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(cluster.stop)
        ports = sentinel_ports(cluster)
        flags = ["--standalone", "--port", cluster.port, "--sentinel", ports[0]]
        cluster.control("up", len(NODES), *flags, "--", "--roles", roles)
        sentinel = redis.Sentinel([("127.0.0.1", port) for port in ports])
        # The first write creates the database, whose leader is named from then on.
        sentinel.master_for("mymaster").set("first", 1)
        await_ready(cluster)
        libraries = [Library(name, cluster, cleanup) for name in names]
        await_progress("undisturbed", libraries)
        for _ in range(KILLS_COUNT):
            victim = sentinel.discover_master("mymaster")[1] - cluster.port + 1
            cluster.control("kill", victim)
            for it in libraries:
                it.record_kill()
            await_progress(f"master {victim} killed", libraries)
            cluster.control("start", victim)
            await_ready(cluster)
        await_progress("all nodes started", libraries)
        for it in libraries:
            lost = (it.at_risk & it.acknowledged) - it.ran
            print(f"  {it.name:10} {len(it.ran):4} jobs, {len(it.errors):3} errors, {len(lost)} lost by the worker")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True, help="any-key port of the first node")
    parser.add_argument("--out", type=Path, required=True, help="directory for logs")
    parser.add_argument("--roles", default="one-master", help="the setting of the nodes")
    parser.add_argument("names", nargs="+", choices=LIBRARIES, help="libraries")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        run(Cluster(args.out, args.port, has_tls=False), args.names, args.roles)
    except checks.Failure as failure:
        sys.exit(f"{failure}\nlogs are in {args.out}")


if __name__ == "__main__":
    main()
