"""A process of the application. One thread reads all tables at random, and writes to the busy pair. The main thread
calls the methods that the lines of the standard input name. Any exception ends the process."""

import contextlib
import importlib
import itertools
import json
import logging
import os
import random
import sys
import threading
import time
import traceback
from pathlib import Path
from typing import NamedTuple

import patches
from history import (
    BUSY_PAIR,
    PAIRS,
    ROLLED_BACK,
    History,
    Read,
    Row,
    Tables,
    parts_of,
    update_sql,
)

PAUSE_SECONDS = 0.06
WRITES_SHARE = 0.03
REPLICA_SHARE = 0.25


class Settings(NamedTuple):
    client: str
    driver: str
    is_near: bool
    ids: list[int]
    """The rows of the two threads."""
    databases: list[str]
    """The primary and the replica."""
    urls: list[str]
    history: str
    seed: int
    without: int | None

    @property
    def name(self) -> str:
        return f"{self.client}-{self.driver}" + "-near" * self.is_near


class Rollback(Exception):
    pass


class Worker:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._history = History(Path(settings.history))
        self._outages = patches.Outages()
        self._stops = patches.Stops()
        options = {"near_bytes": 1 << 20} if settings.is_near else {}
        module = importlib.import_module(f"client_{settings.client}")
        self._client = module.Client(settings.driver, settings.databases, settings.urls, options)
        self._row, self._busy_row = (Row(self._history, settings.name, it) for it in settings.ids)
        self._rng = random.Random(settings.seed)
        # Each selects all rows, but has its own key. All are negative, so the statements share their analysis.
        self._unused_id_mins = itertools.count(-settings.ids[0] * 10**6, -1)

    def run_in_background(self) -> None:
        rng = random.Random(self._settings.seed + 1)
        while True:
            time.sleep(rng.uniform(0, 2 * PAUSE_SECONDS))
            tables = rng.choice(parts_of(rng.choice([*PAIRS, BUSY_PAIR])))
            if rng.random() < WRITES_SHARE:
                self._commit(self._busy_row, rng.choice(parts_of(BUSY_PAIR)), rng)
            elif rng.random() < REPLICA_SHARE:
                self._read(tables, is_replica=True)
            else:
                is_atomic = self._client.has_transactions and rng.random() < 0.3
                with self._client.transaction() if is_atomic else contextlib.nullcontext():
                    self._read(tables)

    def read(self, statements: list[Tables], is_replica: bool) -> list[str]:
        return [self._read(it, is_replica=is_replica) for it in statements]

    def commit(self, tables: Tables) -> None:
        self._commit(self._row, tables, self._rng)

    def roll_back(self, tables: Tables, is_observed: bool) -> None:
        """The statement is new, so a wrong result would be stored, and then found by the last read."""
        client, id_min = self._client, next(self._unused_id_mins)
        with contextlib.suppress(Rollback), client.transaction():
            self._read(tables)
            if is_observed:
                client.update(tables, self._row.id, ROLLED_BACK)
            else:
                self._execute_past_orm(update_sql(tables, self._row.id, ROLLED_BACK))
            rows = client.select(tables, id_min, is_replica=False)
            assert rows[self._row.id - 1][1] == ROLLED_BACK, f"a transaction does not see its own write: {rows}"
            raise Rollback
        self._read(tables, id_min)

    def read_old_snapshot(self, tables: Tables) -> None:
        """As in `roll_back`, the statement is new."""
        id_min, began = next(self._unused_id_mins), time.monotonic()
        execute = self._rng.choice([self._client.execute, self._execute_past_orm])
        with self._client.transaction():
            execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            self._execute_past_orm("SELECT 1")
            self.commit_by_sql_and_announce(tables)
            # The other thread may check the new versions meanwhile.
            time.sleep(self._rng.uniform(0, 0.2))
            self._read(tables, id_min, began=began)
        self._read(tables, id_min)

    def commit_by_sql_and_announce(self, tables: Tables) -> None:
        had_outage = self._outages.watch()
        driver = importlib.import_module(self._settings.driver)
        with contextlib.closing(driver.connect(self._settings.databases[0])) as connection:
            connection.cursor().execute(update_sql(tables, self._row.id, self._row.begin(tables)))
            connection.commit()
        self._client.changed(*tables)
        self._row.end(is_announced=True, had_outage=had_outage())

    def stop_in_call(self, tables: Tables, point: str) -> None:
        """Stops the process after a `check` or a `query`, and repeats the statement once it continues. The statement is
        new, so no other process waits for its lease."""
        id_min = next(self._unused_id_mins)
        self._read(tables, id_min)
        self._stops.point = point
        while self._stops.point:
            time.sleep(0.005)
            id_min = next(self._unused_id_mins) if point == "query" else id_min
            self._read(tables, id_min)
        self._read(tables, id_min)

    def _commit(self, row: Row, tables: Tables, rng: random.Random) -> None:
        def on_commit() -> None:
            row.end(is_announced=True, had_outage=had_outage())
            self._read(rng.choice([tables, tables[:1], tables[-1:]]))

        client, had_outage, value = self._client, self._outages.watch(), row.begin(tables)
        if not client.has_transactions or rng.random() < 0.3:
            client.update(tables, row.id, value)
            on_commit()
            return
        with client.transaction(on_commit):
            for is_kept in rng.choice([[True], [False, True], [True, False]]):
                with contextlib.suppress(Rollback), client.savepoint():
                    client.update(tables, row.id, value if is_kept else ROLLED_BACK)
                    if not is_kept:
                        raise Rollback
            time.sleep(rng.choice([0, 0.05]))

    def _read(self, tables: Tables, id_min: int = -1, *, is_replica: bool = False, began: float | None = None) -> str:
        def select() -> None:
            rows.extend(map(list, self._client.select(tables, id_min, is_replica=is_replica)))

        rows: list[list[int]] = []
        had_outage, began, settings = self._outages.watch(), began or time.monotonic(), self._settings
        (only,) = self._client.explain(select).outcomes
        outcome, ended = only.reason or only.kind, time.monotonic()
        assert "cluster" not in outcome or self._outages.count, "a patch no longer applies: an outage was not observed"
        self._history.append(
            Read(settings.name, tables, rows, began, ended, outcome, is_replica, settings.is_near, had_outage())
        )
        return outcome

    def _execute_past_orm(self, sql: str) -> None:
        with self._client.driver_connection().cursor() as cursor:
            cursor.execute(sql)


def _fail(_kind: object, error: BaseException, *_: object) -> None:
    traceback.print_exception(error)
    os._exit(1)


def main() -> None:
    logging.basicConfig(format="%(asctime)s %(name)s: %(message)s")
    sys.excepthook = _fail
    threading.excepthook = lambda it: _fail(*it)
    settings = Settings(*json.loads(sys.argv[1]))
    if settings.without:
        patches.WITHOUT[settings.without]()
    worker = Worker(settings)
    threading.Thread(target=worker.run_in_background, daemon=True).start()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(worker, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main()
