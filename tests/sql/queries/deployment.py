"""Three nodes, PostgreSQL with a replica, and the processes of the application."""

import contextlib
import json
import random
import select
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import psycopg
import scatterhoard
from history import ROW_IDS, TABLES, History, Replayed, Row
from postgres import Postgres, Replica
from servers import PATIENCE, DirectCluster, until
from worker import Settings

# The first two share their results.
CLIENTS = "django", "django", "sqlalchemy", "fetch"
DRIVERS = "psycopg", "psycopg2"
# The last three let replay wait for queries instead of cancelling them, and keep vacuum from locking a table.
SETTINGS = (
    "recovery_min_apply_delay = '100ms'",
    "max_standby_streaming_delay = -1",
    "hot_standby_feedback = on",
    "autovacuum = off",
)


class WorkerProcess:
    def __init__(self, settings: Settings, folder: Path) -> None:
        self.name = settings.name
        self.has_transactions = settings.client != "fetch"
        self._log = folder / f"{self.name}.log"
        command = [sys.executable, Path(__file__).with_name("worker.py"), json.dumps(settings)]
        with self._log.open("a") as log:
            self.process = subprocess.Popen(command, 0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)

    def send(self, method: str, *arguments: object) -> None:
        # `reply` reports its end.
        with contextlib.suppress(BrokenPipeError):
            self.process.stdin.write(json.dumps([method, *arguments]).encode() + b"\n")

    def reply(self) -> Any:
        assert select.select([self.process.stdout], [], [], 2 * PATIENCE)[0], f"{self.name} does not answer"
        line = self.process.stdout.readline()
        assert line, self._failure()
        return json.loads(line)

    def call(self, method: str, *arguments: object) -> Any:
        self.send(method, *arguments)
        return self.reply()

    def is_stopped(self) -> bool:
        assert self.process.poll() is None, self._failure()
        return Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def _failure(self) -> str:
        return f"an error has reached the application in {self.name}:\n{self._log.read_text()[-4000:]}"


class Deployment:
    """The role `owner` has the tables, and installs. The application is `web`. Neither is a superuser."""

    def __init__(self, stack: contextlib.ExitStack, folder: Path, rng: random.Random, without: int | None) -> None:
        self.history = History(path := folder / "history.jsonl")
        self.cluster = stack.enter_context(contextlib.closing(DirectCluster(folder)))
        self.primary = stack.enter_context(contextlib.closing(Postgres(folder / "primary.log")))
        self._create_tables()
        self.owner, self.other_owner = (stack.enter_context(self._connect()) for _ in range(2))
        urls = [it.url() for it in self.cluster.nodes]
        self._queries = stack.enter_context(scatterhoard.Queries(urls, tables=TABLES))
        self.install()
        self.replica = stack.enter_context(contextlib.closing(Replica(self.primary, folder / "replica.log")))
        ids = iter(ROW_IDS)
        self.row, self.other_row = (Row(self.history, "plain SQL", next(ids)) for _ in range(2))
        databases = [it.url.replace("app@", "web@") for it in (self.primary, self.replica)]
        drivers, nears = (rng.sample(it, 2) + rng.sample(it, 2) for it in (DRIVERS, (False, True)))
        self.workers: list[WorkerProcess] = []
        for kind in zip(CLIENTS, drivers, nears, strict=True):
            rows, seed = [next(ids), next(ids)], rng.getrandbits(32)
            settings = Settings(*kind, rows, databases, rng.sample(urls, len(urls)), str(path), seed, without)
            self.workers.append(WorkerProcess(settings, folder))
            stack.callback(self.workers[-1].kill)
        self.cluster.wait_until_ready()

    def call_all(self, method: str, *arguments: object) -> dict[str, Any]:
        for worker in self.workers:
            worker.send(method, *arguments)
        return {it.name: it.reply() for it in self.workers}

    def install(self) -> None:
        until(lambda: _unless_busy(self._queries.install, self.owner))
        assert not (problems := [it for it in self._queries.status(self.owner) if it.problem]), problems

    def uninstall(self) -> None:
        until(lambda: _unless_busy(self._queries.uninstall, self.owner))

    def wait_for_replica(self) -> None:
        began = time.monotonic()
        self.replica.catch_up()
        self.history.append(Replayed(began, time.monotonic()))

    def _connect(self) -> psycopg.Connection:
        """A wait for a lock is short, unless the test has a fault."""
        url = self.primary.url.replace("app@", "owner@")
        return psycopg.connect(url, autocommit=True, options=f"-c lock_timeout={2 * PATIENCE}s")

    def _create_tables(self) -> None:
        with self.primary.connect() as connection:
            for setting in SETTINGS:
                connection.execute(f"ALTER SYSTEM SET {setting}")
            connection.execute("SELECT pg_reload_conf(); CREATE USER owner; CREATE USER web")
            connection.execute("GRANT ALL ON DATABASE postgres TO owner; GRANT ALL ON SCHEMA public TO owner")
            connection.execute("SET ROLE owner")
            for table in TABLES:
                connection.execute(
                    f"CREATE TABLE {table} (id integer PRIMARY KEY, value integer); GRANT ALL ON {table} TO web;"
                    f"INSERT INTO {table} SELECT generate_series({ROW_IDS[0]}, {ROW_IDS[-1]}), 0"
                )


def _unless_busy(step: Any, connection: psycopg.Connection) -> bool:
    """On an overloaded machine, all attempts to get a lock can time out."""
    try:
        step(connection)
    except scatterhoard.InstallFailed as error:
        if "try again" not in str(error):
            raise
        return False
    return True
