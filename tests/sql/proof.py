"""Kills producers, nodes, hoard-writer and the database while likes are added and plain SQL changes cached rows.

Each producer likes a post at most once, with an amount that is its own digit of the sum. So the database shows how
often each call has counted, and a call in doubt cannot hide the loss or repetition of another.

The changes move through the table, and values never expire, so nothing repairs a missed invalidation later. Even ids
get likes, and odd ones plain SQL. Each phase waits for progress, so a slow machine only takes longer.
"""

import argparse
import contextlib
import itertools
import logging
import random
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
import scatterhoard
from mysql_server import MySql
from postgres import Postgres
from servers import PATIENCE, PORT, DirectCluster, Relay, start_thread, until
from writer_process import OUTBOX, TABLE, Writer

DIGIT = 1 << 16
STEP_SECONDS = 0.02
CALLS_IN_FLIGHT_MAX = 24
# Readers load the posts within this distance of the one that changes.
READ_DISTANCE = 200
# In the order of their starts: the writer needs the database.
VICTIMS = ["node", "database", "writer", "producers"]
SERVERS = {"postgres": Postgres, "mysql": MySql}
# How often a like may count. The producer of an unanswered one was killed.
COUNTS = {"acknowledged": {1}, "failed": {0}, "unsent": {0}, "in doubt": {0, 1}, "unanswered": {0, 1}}


class Producer:
    def __init__(self, name: str, amount: int, command: list[Any], folder: Path) -> None:
        self.name = name
        self.amount = amount
        self.outcomes: dict[int, str] = {}
        self.in_flight: set[int] = set()
        self.last_acknowledged = 0
        self.process: subprocess.Popen[bytes] | None = None
        self._command = command
        self._log = folder / f"{name}.log"
        self._lock = threading.Lock()

    def start(self) -> None:
        def connect() -> subprocess.Popen[bytes] | None:
            with self._log.open("a") as log:
                process = subprocess.Popen(self._command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
            return process if process.stdout.readline() else None

        self.process = until(connect)
        self._reader = start_thread(self._read, self.process)

    def kill(self) -> None:
        with self._lock:
            if self.process:
                self.process.kill()
                self.process.wait()
                self._reader.join()
                self.process = None
                self.in_flight.clear()

    def like(self, id: int) -> None:
        with self._lock:
            if self.process and len(self.in_flight) < CALLS_IN_FLIGHT_MAX:
                assert self.process.poll() is None, self._log.read_text()
                self.outcomes[id] = "unanswered"
                self.in_flight.add(id)
                self.process.stdin.write(b"%d\n" % id)
                self.process.stdin.flush()

    def _read(self, process: subprocess.Popen[bytes]) -> None:
        for line in process.stdout:
            # A kill can truncate the last line.
            if line.endswith(b"\n"):
                id, outcome = line.decode().strip().split(" ", 1)
                self.outcomes[int(id)] = outcome
                self.in_flight.remove(int(id))
                if outcome == "acknowledged":
                    self.last_acknowledged = int(id)


class Proof:
    def __init__(self, stack: contextlib.ExitStack, folder: Path, rust: Path, seconds: int, server: str) -> None:
        self.cluster = stack.enter_context(contextlib.closing(DirectCluster(folder, "--data-dir=data")))
        self.database = stack.enter_context(contextlib.closing(SERVERS[server](folder / f"{server}.log")))
        self.database.execute(TABLE)
        last = int(2 * (seconds + 10 * PATIENCE) / STEP_SECONDS)
        self.database.execute("INSERT INTO posts (id) VALUES " + ",".join(f"({it})" for it in range(last + 1)))
        self.database.execute("ANALYZE posts" if server == "postgres" else "ANALYZE TABLE posts")
        nodes = self.cluster.nodes
        addresses = [f"127.0.0.1:{it.cluster_port}" for it in nodes]
        (folder / "outbox.toml").write_text(OUTBOX)
        variables = {
            "HOARD_WRITER_DATABASE": self.database.url,
            "HOARD_WRITER_OUTBOX": str(folder / "outbox.toml"),
            "HOARD_WRITER_HTTP": f"127.0.0.1:{PORT + 3}",
        }
        self.writer = Writer(["--table=posts", "--period=300", "--nodes", *addresses], variables, folder / "writer.log")
        self.writer.install_outbox()
        self.proxies = [Relay(("127.0.0.1", PORT + 4 + at), it.port) for at, it in enumerate(nodes)]
        self.producers = [Producer("rust", 1, [rust, *addresses], folder)]
        for kind, amount in {"threads": DIGIT, "asyncio": DIGIT**2}.items():
            command = [sys.executable, Path(__file__).with_name("producer.py"), kind, str(amount)]
            self.producers.append(Producer(kind, amount, command + [it.url for it in self.proxies], folder))
        self.cluster.wait_until_ready()
        for program in [self.writer, *self.producers]:
            stack.callback(program.kill)
            program.start()
        # With the default bound, a busy machine would bypass the near caches.
        options = {"near_bytes": 64 << 20, "max_staleness": 2, "ttl": None, "not_found_ttl": 86400, "lease": 3}
        self.caches = [stack.enter_context(scatterhoard.Cache(it.url(), "post", **options)) for it in nodes]
        with self.database.connect() as connection:
            cache = self.caches[0]
            until(lambda: cache.get_or_load_many([0], lambda ids: select(connection, ids)) and cache.stats().near_hits)
        self.position = 0
        self.refreshed: set[int] = set()
        self.is_paused = threading.Event()
        self.tasks: list[Future[None]] = []

    def add_likes(self) -> None:
        while not self.is_paused.wait(STEP_SECONDS):
            self.position += 2
            for producer in self.producers:
                producer.like(self.position)

    def edit(self, connection: Any, open_seconds: float) -> None:
        """A transaction that stays open commits after later entries of the outbox."""
        while not self.is_paused.wait(STEP_SECONDS):
            change = "DELETE FROM posts" if random.random() < 0.1 else f"UPDATE posts SET title = '{random.random()}'"
            # Each of the two editors has its own posts.
            id = self.position // 4 * 4 + (1 if open_seconds else 3)
            connection.execute("BEGIN")
            connection.execute(f"{change} WHERE id = %s", [id])
            time.sleep(open_seconds)
            connection.execute("COMMIT")

    def read(self, connection: Any, cache: scatterhoard.Cache) -> None:
        def load(ids: list[int]) -> dict[int, Any]:
            rows = select(connection, ids)
            # An invalidation can overtake this load.
            time.sleep(random.uniform(0, 0.2))
            return rows

        seen: dict[int, Any] = {}
        while not self.is_paused.wait(STEP_SECONDS):
            ids = range(max(0, self.position - READ_DISTANCE), self.position + READ_DISTANCE)
            values = cache.get_or_load_many(ids, load)
            self.refreshed.update([id for id, it in values.items() if seen.setdefault(id, it) != it])

    def with_database(self, work: Callable[..., None], argument: object) -> None:
        while not self.is_paused.wait(STEP_SECONDS):
            with contextlib.suppress(*self.database.connection_errors), self.database.connect() as connection:
                work(connection, argument)

    def wait_for(self, problem: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE
        while found := problem():
            for task in filter(Future.done, self.tasks):
                task.result()
            assert self.writer.process.poll() is None, "the writer has ended"
            assert time.monotonic() < deadline, found
            time.sleep(0.1)

    def wait_for_progress(self) -> None:
        goal = self.position + 40
        self.wait_for(lambda: [f"{it.name} adds no likes" for it in self.producers if it.last_acknowledged < goal])
        written = f"SELECT 1 FROM posts WHERE id BETWEEN {goal} AND {goal + 10000} AND likes > 0 LIMIT 1"
        self.wait_for(lambda: not self.database.execute(written) and "no likes are written")

    def kill_and_start(self, victims: list[str]) -> None:
        node = random.choice(self.cluster.nodes)
        programs = dict(zip(VICTIMS, [[node], [self.database], [self.writer], self.producers], strict=True))
        for victim in random.sample(victims, len(victims)):
            # Otherwise few kills would fall between a write and its reply.
            proxies = self.proxies if victim in ("node", "producers") else []
            for proxy in proxies:
                proxy.hold_after = b"HOARD.WRITE"
            time.sleep(random.uniform(0.1, 0.4))
            for program in programs[victim]:
                program.kill()
            for proxy in proxies:
                proxy.drop_connections()
                proxy.hold_after = None
        time.sleep(random.uniform(0, 1))
        for victim in sorted(victims, key=VICTIMS.index):
            for program in programs[victim]:
                program.start()
        self.cluster.wait_until_ready()

    def run_phase(self, victims: list[str]) -> None:
        self.is_paused.clear()
        with ThreadPoolExecutor(8) as pool:
            self.tasks = [pool.submit(self.add_likes)]
            self.tasks += [pool.submit(self.with_database, self.edit, it) for it in (0, 0.4)]
            self.tasks += [pool.submit(self.with_database, self.read, it) for it in self.caches]
            try:
                self.wait_for_progress()
                self.kill_and_start(victims)
                self.wait_for_progress()
            finally:
                self.is_paused.set()
        for task in self.tasks:
            task.result()
        self.wait_for(lambda: [f"{it.name} does not answer" for it in self.producers if it.in_flight])
        self.wait_for(self.unwritten)
        self.check_likes()
        self.wait_for(self.stale)

    def unwritten(self) -> Exception | None:
        with self.cluster.nodes[0].client() as client:
            try:
                assert client.execute_command("HOARD.WRITTEN", "default", 20000) == 0, "there are dead letters"
            except redis.ResponseError as error:
                return error
        return None

    def check_likes(self) -> None:
        likes = dict(self.database.execute(f"SELECT id, likes FROM posts WHERE id <= {self.position}"))
        for id, producer in itertools.product(range(0, self.position + 1, 2), self.producers):
            count = likes[id] // producer.amount % DIGIT
            outcome = producer.outcomes.get(id, "unsent")
            assert count in COUNTS[outcome], f"post {id}: the like of {producer.name} ({outcome}) counts {count} times"

    def stale(self) -> object:
        """Calls no loader, whose result would hide an old value while the cluster is slow."""
        ids = list(range(self.position + 4))
        with self.database.connect() as connection:
            rows = select(connection, ids)
        for cache in self.caches:
            try:
                # A miss renews the proof of the near cache, which then answers for the others.
                cache.get(-1)
                values = cache.get_many(ids)
            except scatterhoard.Unavailable as error:
                return error
            assert 0 in values, "not tested: a post that never changes was removed, and stale ones may have been"
            if stale := [f"post {id}: {it} for {rows.get(id)}" for id, it in values.items() if it != rows.get(id)]:
                return f"{len(stale)} values stay stale, such as {stale[0]}"
        return None


def select(connection: Any, ids: list[int]) -> dict[int, Any]:
    rows = connection.execute(f"SELECT id, likes, title FROM posts WHERE id IN ({','.join(map(str, ids))})")
    return {id: columns for id, *columns in rows}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--producer", type=Path, required=True, help="path of the producer in Rust")
    parser.add_argument("--database", choices=SERVERS, default="postgres")
    parser.add_argument("--out", type=Path, required=True, help="a new folder for the logs")
    parser.add_argument("--seconds", type=int, default=0, help="after one kill of each kind, combine them until then")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="selects the combinations")
    options = parser.parse_args()
    options.out.mkdir(parents=True)
    logging.basicConfig(filename=options.out / "readers.log")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"--seed {options.seed}; the logs are in {options.out}", flush=True)
    schedule = random.Random(options.seed)
    with contextlib.ExitStack() as stack:
        proof = Proof(stack, options.out, options.producer, options.seconds, options.database)
        start = time.monotonic()
        phases = [[it] for it in VICTIMS]
        while phases or time.monotonic() - start < options.seconds:
            victims = phases.pop() if phases else schedule.sample(VICTIMS, schedule.randint(1, len(VICTIMS)))
            print(f"{time.monotonic() - start:4.0f} s: kill -9 of {', '.join(victims)}", flush=True)
            proof.run_phase(victims)
        for producer in proof.producers:
            print(f"likes of {producer.name}: {dict(Counter(producer.outcomes.values()))}")
        near_hits = sum(it.stats().near_hits for it in proof.caches)
        print(f"{len(proof.refreshed)} cached posts were refreshed; {near_hits} near hits")
        assert near_hits and {id % 2 for id in proof.refreshed} == {0, 1}, "not tested: too little was cached"


if __name__ == "__main__":
    main()
