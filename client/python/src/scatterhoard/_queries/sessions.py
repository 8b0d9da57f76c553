"""The state of one connection to PostgreSQL, and the library's own statements on it. These never fail the
application's transaction."""

import contextlib
import math
import weakref
from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from .._clock import boottime
from .drivers import IDLE, IN_TRANSACTION, Driver, Row, driver_of, isolated, status_of
from .reports import Expected, Uncached

SERVER_VERSION_MIN = 140000
# Each query of the library begins with the columns of `scope()`.
SCOPE_COLUMNS = 5
NOT_INSTALLED = {"3F000", "42883"}
# Names have no schema, as for bells. The actions are CASCADE, SET NULL and SET DEFAULT.
CASCADES = """
    WITH RECURSIVE keys AS (
        SELECT DISTINCT parent.relname AS parent, child.relname AS child
        FROM pg_constraint JOIN pg_class parent ON parent.oid = confrelid JOIN pg_class child ON child.oid = conrelid
        WHERE confdeltype IN ('c', 'n', 'd')
    ), chains AS (
        SELECT parent, child FROM keys WHERE child = ANY (%s::name[])
        UNION SELECT keys.parent, chains.child FROM keys JOIN chains ON keys.child = chains.parent
    )
    SELECT parent::text, child::text FROM chains"""

HAS_WRITTEN = "the transaction has written or locked rows"


class Scope(NamedTuple):
    """Connections with equal scopes get equal results."""

    server: str
    """The running server, and the database in it."""
    settings: str
    """The name of the database, the roles, the search path, and more. A replica has those of its primary."""


class ScopeChanged(Exception):
    """The connection had another scope than assumed. The session has the right one now."""


class CheckFailed(Uncached):
    """The objects of the library are missing or broken."""


class Session:
    def __init__(self, connection: Any, driver: Driver) -> None:
        self.driver = driver
        self.address = connection.info.host, connection.info.port, connection.info.dbname
        self.has_written = False
        self.has_set = False
        """The current transaction may have changed a setting, so its end may change the scope."""
        self.changed: set[str] = set()
        """The watched tables that the current transaction may have changed."""
        self.deleted: set[str] = set()
        """The words of the deletions in the current transaction."""
        self.has_defined = False
        self.has_marks = False
        """It has used the objects of the library, so it is a candidate for a sweep."""
        self.seen: dict[str, str | None] = {}
        """The last version of each table on this connection."""
        self._asked_at = -math.inf
        self._reference = weakref.ref(connection)
        self._scope: Scope | None = None
        self._signs: object = None
        self._may_switch_role = False

    def status(self) -> int:
        connection = self._reference()
        return IDLE if connection is None or connection.closed else status_of(connection)

    def forget_scope(self) -> None:
        self._scope = None

    def leave_pool(self) -> None:
        """Listeners of pools often select a role on the driver's own cursor, which is not observed."""
        if self._may_switch_role:
            self.forget_scope()

    def text_of(self, sql: Any) -> object:
        """Renders the composed statements of psycopg."""
        if hasattr(sql, "as_string"):
            with contextlib.suppress(self.driver.error, TypeError, ValueError):
                return sql.as_string(self._reference())
        return sql

    def scope(self, since: float, tenant: object) -> Scope:
        """Asks the database, unless it has answered since then, and nothing suggests a change. Raises `Uncached`."""
        connection: Any = self._reference()
        if self.has_written:
            raise Expected(HAS_WRITTEN)
        info = connection.info
        if connection.closed or info.transaction_status not in (IDLE, IN_TRANSACTION):
            raise Expected("the connection is not usable")
        isolation = None if connection.autocommit else connection.isolation_level
        signs = isolation, tenant, info.parameter_status("TimeZone"), info.parameter_status("session_authorization")
        if self._scope is None or self.has_set or signs != self._signs or self._asked_at < since:
            if info.server_version < SERVER_VERSION_MIN:
                raise Uncached("cached queries need PostgreSQL 14 or later")
            if info.parameter_status("standard_conforming_strings") != "on":
                raise Uncached("cached queries need standard_conforming_strings")
            self._scope = None
            self._signs = signs
            self.ask("", None)
        assert self._scope
        return self._scope

    def ask(self, joins: str, params: Sequence[object] | None) -> list[Row]:
        """Returns the rows that `joins` adds to a FROM clause; there must be one. Raises `Uncached` or
        `ScopeChanged`, and the error of the driver if the connection is lost."""
        connection: Any = self._reference()
        asked_at = boottime()
        needs_savepoint = self.status() != IDLE
        try:
            start = "SAVEPOINT scatterhoard; " if needs_savepoint else ""
            rows = self.driver.run(connection, f"{start}SELECT * FROM scatterhoard_queries.scope(){joins}", params)
        except self.driver.error as error:
            if connection.closed:
                raise
            if needs_savepoint:
                self.driver.run(connection, "ROLLBACK TO scatterhoard; RELEASE scatterhoard")
            elif not connection.autocommit:
                connection.rollback()
            raise CheckFailed(describe(error)) from None
        if needs_savepoint:
            self.driver.run(connection, "RELEASE scatterhoard")
        self.has_marks = True
        self._accept(asked_at, rows[0])
        return [it[SCOPE_COLUMNS:] for it in rows]

    def sweep(self) -> None:
        """The connection must not be in a transaction."""
        connection: Any = self._reference()
        with contextlib.suppress(self.driver.error), isolated(self.driver, connection):
            self.driver.run(connection, "SET LOCAL synchronous_commit = off; SELECT scatterhoard_queries.sweep()")

    def cascades(self, tables: Collection[str]) -> list[Row] | None:
        """Returns pairs of names: a table, and one of `tables` that a deletion from it can change. The connection must
        not be in a transaction. Returns None if the database does not answer."""
        if (connection := self._reference()) is not None:
            with contextlib.suppress(self.driver.error), isolated(self.driver, connection):
                return self.driver.run(connection, CASCADES, [list(tables)])
        return None

    def _accept(self, asked_at: float, row: Row) -> None:
        server, settings, isolation, has_written, self._may_switch_role = row[:SCOPE_COLUMNS]
        assumed = self._scope
        self._scope = None
        if has_written:
            self.has_written = True
            raise Expected(HAS_WRITTEN)
        if isolation != "read committed":
            raise Uncached(f"the transaction is {isolation.upper()}; only READ COMMITTED can use the cache")
        self._scope = Scope(server, settings)
        self._asked_at = asked_at
        if assumed and assumed != self._scope:
            raise ScopeChanged


def describe(error: Any) -> str:
    if error.diag.sqlstate in NOT_INSTALLED:
        return "the database lacks the schema scatterhoard_queries; install the cached queries"
    advice = "; install the cached queries again" if str(error.diag.sqlstate).startswith("42") else ""
    return f"the check of the versions has failed: {error.diag.message_primary}{advice}"


_sessions = weakref.WeakKeyDictionary[Any, Session]()


def session_of(connection: object) -> Session | None:
    """Returns None unless it is a blocking connection of psycopg 2 or 3."""
    with contextlib.suppress(KeyError, TypeError):
        return _sessions[connection]
    driver = driver_of(connection)
    return _sessions.setdefault(connection, Session(connection, driver)) if driver else None
