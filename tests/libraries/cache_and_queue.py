"""Runs Celery in the protected database 0, and Django's Redis cache in the sharded database 1 of the same cluster.

The cache is written far beyond the memory, while the cluster grows from three to six nodes, and one is killed and
restarted. No job may be lost, and the cache must outgrow one node. All clients use node 1.
"""

import argparse
import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import checks
import redis
from celery import Celery
from django.core.cache.backends.redis import RedisCache
from job_queue import kill_group
from kombu.exceptions import OperationalError
from run import HERE, Cluster, wait_until_empty

MAXMEMORY_BYTES = 16 << 20
VALUE_BYTES = 16_000
KEYS_PER_CALL = 40
PAUSE_SECONDS = 0.05
# Nothing touches their queue until the end, so it would be evicted first.
WAITING_JOBS_COUNT = 100


class Application:
    """Writes the cache and enqueues jobs."""

    def __init__(self, cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
        self.directory, self.cleanup = cluster.directory, cleanup
        jobs_url, cache_url = (f"redis://127.0.0.1:{cluster.port}/{number}" for number in (0, 1))
        self.settings = {"broker_url": jobs_url, "broker_transport_options": {"visibility_timeout": 5}}
        self.celery = Celery(broker=jobs_url)
        self.cache, self.cache_database = RedisCache(cache_url, {}), redis.from_url(cache_url)
        self.acknowledged: set[str] = set()
        self.errors: list[str] = []
        self.written_bytes, self.stopped = 0, threading.Event()
        (self.directory / "jobs").write_text("")

    def start_worker(self, *queues: str) -> None:
        settings = self.settings | {"task_queues": {name: {"routing_key": name} for name in queues}}
        environment = os.environ | {"CELERY_SETTINGS": json.dumps(settings)}
        command = [sys.executable, HERE / "python/migration_worker.py"]
        with (self.directory / f"worker-{queues[-1]}.log").open("w") as log:
            options = {"cwd": self.directory, "stdout": log, "stderr": log, "process_group": 0}
            self.cleanup.callback(kill_group, subprocess.Popen(command, env=environment, **options))

    def enqueue(self, queue: str, number: int) -> None:
        self.celery.send_task("run", [f"{queue}-{number}"], queue=queue)
        self.acknowledged.add(f"{queue}-{number}")

    def produce(self) -> None:
        for number in itertools.count():
            values = {f"{number}-{at}": os.urandom(VALUE_BYTES) for at in range(KEYS_PER_CALL)}
            try:
                self.enqueue("celery", number)
                self.cache.set_many(values, timeout=3600)
                self.written_bytes += KEYS_PER_CALL * VALUE_BYTES
                checks.require(self.cache.get_many(values).items() <= values.items(), "the cache has a wrong value")
            except (redis.RedisError, OperationalError) as error:
                self.errors.append(repr(error))
            if self.stopped.wait(PAUSE_SECONDS):
                return

    def cache_size(self) -> float:
        """The size of its values, as a multiple of the memory of one node."""
        return self.cache_database.dbsize() * VALUE_BYTES / MAXMEMORY_BYTES

    def missing_jobs(self) -> list[str]:
        ran = (self.directory / "jobs").read_text().split()
        return [f"job {job} has not run" for job in sorted(self.acknowledged.difference(ran))]


def run(cluster: Cluster, cleanup: contextlib.ExitStack) -> None:
    cleanup.callback(cluster.stop)
    memory = ["--maxmemory", MAXMEMORY_BYTES, "--maxmemory-policy", "allkeys-adaptive"]
    cluster.control("up", 3, "--port", cluster.port, "--", "--standalone", "--noeviction-databases", 0, *memory)
    hoard = (cluster.directory / "bin").read_text().strip()
    subprocess.run([hoard, "shard", "1", "--http", f"127.0.0.1:{cluster.port + 2000}"], check=True)
    app = Application(cluster, cleanup)
    for number in range(WAITING_JOBS_COUNT):
        app.enqueue("waiting", number)
    app.start_worker("celery")
    producer = cleanup.enter_context(ThreadPoolExecutor()).submit(app.produce)
    cleanup.callback(app.stopped.set)

    def await_writes(phase: str, size_min: float = 0) -> None:
        goal = app.written_bytes + 2 * MAXMEMORY_BYTES

        def problems() -> list[str]:
            if producer.done():
                producer.result()
            if app.written_bytes < goal:
                return [f"{phase}: too few writes: {app.errors[-1:]}"]
            return [f"the cache has {size:.2f} times maxmemory"] if (size := app.cache_size()) < size_min else []

        wait_until_empty(problems)
        print(f"{phase}: {app.written_bytes >> 20} MiB written, {app.cache_size():.2f} times maxmemory kept")

    await_writes("three nodes")
    # `add` would wait for the moves after each node.
    for node in 4, 5, 6:
        (cluster.directory / str(node)).mkdir()
        (cluster.directory / f"{node}/log").touch()
        cluster.control("start", node)
    wait_until_empty(lambda: [reason for node in range(1, 7) for reason in cluster.status(node)["not_ready"]])
    await_writes("six nodes")
    checks.require(not app.errors, f"errors without a failure: {app.errors[:3]}")
    leader = next(it["leader"] for it in cluster.status(1)["partitions"] if it["database"] == 0)
    victim = max(int((leader or "n2").removeprefix("n")), 2)
    cluster.control("kill", victim)
    await_writes(f"node {victim} killed")
    cluster.control("start", victim)
    await_writes(f"node {victim} started", size_min=1.5)
    app.stopped.set()
    producer.result()
    app.start_worker("celery", "waiting")
    wait_until_empty(app.missing_jobs)
    keyspace = app.cache_database.info("keyspace")["db1"]
    checks.require(keyspace["keys"] == keyspace["expires"], f"values without a deadline: {keyspace}")
    print(f"all {len(app.acknowledged)} jobs have run; {len(app.errors)} errors after the kill")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True, help="any-key port of the first node")
    parser.add_argument("--out", type=Path, required=True, help="directory for logs")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        with contextlib.ExitStack() as cleanup:
            run(Cluster(args.out, args.port, has_tls=False), cleanup)
    except checks.Failure as failure:
        sys.exit(f"{failure}\nlogs are in {args.out}")


if __name__ == "__main__":
    main()
