"""Refuses writes that the workers of a queue would make in another database than Django's.

That is in question during tests, and once a process has used one queue with two databases. Neither the name of a
database nor its receipts answer it, because it may be a copy. So empty updates are sent, and its receipts must change.
A stopped worker or database gives no answer. A test is then refused, but a site is not: its write would be lost.
"""

import contextlib
import functools
import sys
from collections.abc import Hashable, Mapping
from typing import Any

from django.db import Error as DatabaseError
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.encoding import force_str

from .._clock import monotonic
from .._connection.cluster import log
from .._runtime.threads import run
from .._writes.operations import Write
from .._writes.queue import Queue
from ..errors import DeadLetters, NotWritten, Refused
from .schemas import receipts_table
from .sql import RECEIPTS, query, quoted

# Workers of two databases would share the buckets, so one probe could meet the right one by chance.
PROBES_COUNT = 16
# As the default of `wait_until_written`.
TEST_PROBE_SECONDS_MAX = 30.0
# Outside of tests, a request waits for the probe.
PROBE_SECONDS_MAX = 5.0
PROBE_PAUSE_SECONDS = 300.0
# Beyond this, the least recently used queue is forgotten.
QUEUES_COUNT_MAX = 1024


class Databases:
    """Those that this process has used with one queue."""

    def __init__(self, queue: str) -> None:
        self._queue = queue
        self._first: Hashable = None
        self._has_several = False
        self._served: set[Hashable] = set()
        self._refused: set[Hashable] = set()
        self._probe_at: dict[Hashable, float] = {}

    def add(self, settings: Mapping[str, Any]) -> Hashable:
        database = tuple(str(settings.get(it) or "") for it in ("HOST", "PORT", "NAME"))
        self._first = self._first or database
        self._has_several = self._has_several or database != self._first
        return database

    def check_load(self, connection: BaseDatabaseWrapper) -> None:
        """Sends no probe: the transaction of the caller could block the worker."""
        if self._is_in_question(connection) and not _has_receipts(connection):
            raise self._refusal(connection)

    def check_write(self, connection: BaseDatabaseWrapper, queue: Queue, write: Write) -> None:
        if not self._is_in_question(connection):
            return
        database = self.add(connection.settings_dict)
        if _runs_tests():
            with contextlib.suppress(NotWritten):
                if _has_receipts(connection) and _gets_probes(connection, queue, write, TEST_PROBE_SECONDS_MAX):
                    self._served.add(database)
        elif monotonic() >= self._probe_at.get(database, 0):
            if database in self._probe_at:
                # Other threads wait only for the first answer.
                self._probe_at[database] = monotonic() + PROBE_PAUSE_SECONDS
            try:
                is_served = _gets_probes(connection, queue, write, PROBE_SECONDS_MAX)
                (self._served if is_served else self._refused).add(database)
            except (NotWritten, DatabaseError) as error:
                message = "queue %r: cannot check that its worker writes to the database of using=%r: %s"
                log.warning(message, self._queue, connection.alias, type(error).__name__)
            self._probe_at[database] = monotonic() + PROBE_PAUSE_SECONDS
        if database not in self._served and (database in self._refused or _runs_tests()):
            raise self._refusal(connection)

    def _is_in_question(self, connection: BaseDatabaseWrapper) -> bool:
        return self.add(connection.settings_dict) not in self._served and (self._has_several or _runs_tests())

    def _refusal(self, connection: BaseDatabaseWrapper) -> Refused:
        return Refused(
            f"the queue {self._queue!r} is not written to the database {str(connection.settings_dict['NAME'])!r} "
            f"(using={connection.alias!r}), so its operations could change another one. In tests, give Writes the URL "
            "memory://, which needs no worker. Otherwise give this database its own queue, and start a worker for it"
        )


@functools.lru_cache(QUEUES_COUNT_MAX)
def databases_of(_cluster: Hashable, queue: str) -> Databases:
    return Databases(queue)


def _runs_tests() -> bool:
    """Django's runner, pytest-django and their parallel processes all call `setup_test_environment`."""
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


def _has_receipts(connection: BaseDatabaseWrapper) -> bool:
    if connection.vendor == "postgresql":
        return bool(query(connection, "SELECT to_regclass(%s)", [quoted(connection, receipts_table(connection))])[0][0])
    if connection.vendor == "mysql":
        sql = "SELECT 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = %s"
        return bool(query(connection, sql, [RECEIPTS]))
    return bool(query(connection, "SELECT 1 FROM sqlite_master WHERE name = %s", [RECEIPTS]))


def _gets_probes(connection: BaseDatabaseWrapper, queue: Queue, write: Write, seconds: float) -> bool:
    """Raises `NotWritten` if no worker has written them in time."""

    def receipts() -> dict[str, int]:
        if not _has_receipts(connection):
            return {}
        rows = query(connection, f"SELECT bucket, number FROM {quoted(connection, receipts_table(connection))}", [])
        # MySQL has the names as bytes.
        return {force_str(bucket): number for bucket, number in rows}

    # The group selects the bucket.
    rows = [(*write.row[:2], b"GROUP", b"%d" % it) for it in range(PROBES_COUNT)]
    buckets, before = {run(queue.bucket_of(it)) for it in rows}, receipts()
    for row in rows:
        run(queue.write(Write(row, (b"UPDATE", b"{}"))))
    with contextlib.suppress(DeadLetters):
        run(queue.wait_until_written(seconds))
    after = receipts()
    return all(after.get(it, 0) > before.get(it, 0) for it in buckets)
