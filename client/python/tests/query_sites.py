"""Helpers for the tests of cached queries."""

import contextlib
import uuid

import psycopg

from scatterhoard._queries import commits, memo, reader, sessions

# No trust ends because the machine is busy: tests end it with `Clock.advance`.
STALENESS = 10_000
OPTIONS = {"max_staleness": STALENESS, "timeout": 90, "lease": 180}


class Clock:
    """Replaces the clock of trust. No result expires by the real one."""

    def __init__(self, monkeypatch):
        self.now = memo.boottime()
        monkeypatch.setattr(reader, "TTL_SECONDS_MIN", STALENESS)
        for module in (commits, memo, reader, sessions):
            monkeypatch.setattr(module, "boottime", self._read)

    def _read(self):
        self.now += 1e-6
        return self.now

    def advance(self, seconds=STALENESS):
        self.now += seconds


class Database:
    """A new database. Its own connection is that of another program."""

    def __init__(self, postgres):
        self.postgres = postgres
        self.name = "d" + uuid.uuid4().hex[:8]
        postgres.execute(f"CREATE DATABASE {self.name}")
        self.connection = self.connect()

    def url(self, role="app"):
        return self.postgres.url.replace("app@", f"{role}@").replace("/postgres?", f"/{self.name}?")

    def connect(self, role="app", **options):
        return psycopg.connect(self.url(role), **{"autocommit": True} | options)

    def execute(self, sql, params=None):
        cursor = self.connection.execute(sql, params)
        return cursor.fetchall() if cursor.description else []

    def new_role(self):
        self.execute(f"CREATE USER {(role := 'r' + uuid.uuid4().hex[:8])}")
        return role

    def close(self):
        self.connection.close()
        with contextlib.suppress(psycopg.Error):
            self.postgres.execute(f"DROP DATABASE {self.name} (FORCE)")


def kinds(explanation):
    return [it.kind for it in explanation.outcomes]
