"""Installs, inspects and removes the objects of `schema.sql`."""

import contextlib
import importlib.resources
import time
from collections.abc import Callable, Collection, Sequence
from typing import Any, NamedTuple

from ..errors import Error
from .drivers import IDLE, Driver, Row, driver_of, isolated, status_of
from .memo import DEFINITIONS, record_commit
from .reports import log, printable
from .sessions import SERVER_VERSION_MIN
from .tables import TableName

# That of `schema.sql`. A later format must keep the functions of this one, for the older processes of a deployment.
FORMAT = 1
ATTEMPTS_COUNT_MAX = 20
# Lets the statements pass that have waited behind an attempt.
PAUSE_SECONDS = 0.5
# A lock timeout, and a deadlock.
BUSY_STATES = {"55P03", "40P01"}
NO_PRIVILEGE = "42501"
# Installations take turns. The number is arbitrary.
TURN = "SELECT pg_advisory_xact_lock(7267385412309116021)"

TRIGGERS = """
    SELECT nspname, relname, obj_description(t.oid, 'pg_trigger'), pg_table_is_visible(c.oid)
    FROM pg_trigger t JOIN pg_class c ON c.oid = tgrelid JOIN pg_namespace n ON n.oid = relnamespace
    WHERE tgname = 'scatterhoard_mark' ORDER BY 1, 2"""
PROBLEM = """
    SELECT problem, scatterhoard_queries.obstacle(target) IS NULL AND has_any_column_privilege(target, 'SELECT')
    FROM scatterhoard_queries.versions(ARRAY[%s]), to_regclass(name) target"""
# Counts the functions that other roles cannot call.
LACKING_GRANTS = """
    SELECT count(*) FROM pg_proc WHERE pronamespace = 'scatterhoard_queries'::regnamespace
        AND NOT (has_function_privilege('public', oid, 'EXECUTE')
            AND has_schema_privilege('public', pronamespace, 'USAGE'))"""
ALL_MAY_DUMP = """
    SELECT has_table_privilege('public', marks, 'SELECT')
        AND has_sequence_privilege('public', pg_get_serial_sequence(marks, 'serial'), 'SELECT')
        AND has_sequence_privilege('public', 'scatterhoard_queries.skips', 'SELECT')
    FROM CAST('scatterhoard_queries.marks' AS text) marks"""


class InstallFailed(Error):
    """The objects for cached queries are incomplete. Queries of the affected tables read the database."""


class TableStatus(NamedTuple):
    """The state of a watched table."""

    table: str
    problem: str | None
    """The reason why its queries are not cached."""
    needs_install: bool = False
    """True if installing ends the problem. Without a problem, it means that other roles cannot dump the database."""

    def __str__(self) -> str:
        state = f"not cached: it {self.problem}" if self.problem else "watched"
        if self.needs_install and not self.problem:
            state += ", but pg_dump by other roles fails; install as the owner of the schema scatterhoard_queries"
        return printable(f"{self.table}: {state}")


def script(tables: Sequence[TableName], application: str | None) -> str:
    """It has no backslash and no percent sign of its own, so it can be pasted into a migration."""
    watches = [f"SELECT scatterhoard_queries.watch({_literal(it.quoted())}, {_literal(application)});" for it in tables]
    return "\n".join([_schema(), *watches, "SELECT scatterhoard_queries.forget_skips();", ""])


class Installer:
    """Each step is a transaction, or a savepoint if the connection is in a transaction. Raises `InstallFailed`."""

    def __init__(self, connection: Any, driver: Driver) -> None:
        self._connection = connection
        self._driver = driver

    @staticmethod
    def on(connection: Any) -> "Installer | None":
        """Returns None if cached queries do not support the connection."""
        driver = driver_of(connection)
        return (
            Installer(connection, driver) if driver and connection.info.server_version >= SERVER_VERSION_MIN else None
        )

    def install(self, tables: Sequence[TableName], application: str | None, may_remove: Callable[[str], bool]) -> None:
        """Also removes the triggers of this application from the other tables for which `may_remove` is true."""
        self._install_schema()
        failures = []
        for table in tables:
            try:
                watch = "SELECT scatterhoard_queries.watch(%s, %s)"
                self._step(f"watch {table}", watch, [table.quoted(), application], takes_turn=True)
            except InstallFailed as error:
                failures.append(str(error))
        listed = {it.unqualified for it in tables}
        for schema, name, owner, is_visible in self._step("list the triggers", TRIGGERS):
            if application and owner == application and is_visible and name not in listed and may_remove(name):
                self._unwatch(TableName(schema, name))
        self._step("end the installation", "SELECT scatterhoard_queries.forget_skips()", takes_turn=True)
        record_commit([DEFINITIONS, *listed])
        if failures:
            raise InstallFailed("\n".join(failures))

    def uninstall(self) -> None:
        if self._format():
            self._install_schema()
        for schema, name, *_ in self._step("list the triggers", TRIGGERS):
            self._unwatch(TableName(schema, name))
        drop = "SET LOCAL client_min_messages = warning; DROP SCHEMA IF EXISTS scatterhoard_queries CASCADE"
        self._step("drop the schema scatterhoard_queries", drop, takes_turn=True)

    def status(self, tables: Collection[TableName]) -> list[TableStatus]:
        return [self._status(it) for it in tables]

    def _status(self, table: TableName) -> TableStatus:
        try:
            ((problem, is_repairable),) = self._step("inspect it", PROBLEM, [table.quoted()])
            if not problem and self._step("inspect it", LACKING_GRANTS)[0][0]:
                problem = "needs functions that not all roles may call"
            if not problem and not self._step("inspect it", ALL_MAY_DUMP)[0][0]:
                return TableStatus(str(table), None, needs_install=True)
        except InstallFailed as error:
            problem = (
                f"cannot be checked: {error}"
                if self._format()
                else "has no working trigger; install the cached queries"
            )
            is_repairable = True
        return TableStatus(str(table), problem, bool(problem and is_repairable))

    def _format(self) -> int:
        with contextlib.suppress(InstallFailed):
            return int(self._step("read the format", "SELECT scatterhoard_queries.format()")[0][0])
        return 0

    def _install_schema(self) -> None:
        if (found := self._format()) > FORMAT:
            return
        try:
            self._step("create the schema scatterhoard_queries", _schema(), takes_turn=True)
        except InstallFailed as error:
            # Another role owns it, such as that of an administrator who has run the script.
            if not (found == FORMAT and _state_of(error.__cause__) == NO_PRIVILEGE):
                raise

    def _unwatch(self, table: TableName) -> None:
        self._step(f"remove the trigger of {table}", "SELECT scatterhoard_queries.unwatch(%s)", [table.quoted()])

    def _step(self, action: str, sql: str, params: Any = None, *, takes_turn: bool = False) -> list[Row]:
        # The caller's transaction keeps the locks of earlier steps, which would block the application meanwhile.
        attempts_count = ATTEMPTS_COUNT_MAX if status_of(self._connection) == IDLE else 1
        attempt = 0
        while True:
            attempt += 1
            try:
                with isolated(self._driver, self._connection):
                    if takes_turn:
                        self._driver.run(self._connection, TURN)
                    return self._driver.run(self._connection, sql, params)
            except self._driver.error as error:
                is_busy = _state_of(error) in BUSY_STATES
                if not is_busy or attempt == attempts_count:
                    advice = "; try again outside a transaction, when long ones have ended" if is_busy else ""
                    raise InstallFailed(printable(f"cannot {action}: {str(error).splitlines()[0]}{advice}")) from error
            if attempt == 1:
                log.warning("waiting for other transactions, in order to %s", printable(action))
            time.sleep(PAUSE_SECONDS)


def _schema() -> str:
    return importlib.resources.files(__package__).joinpath("schema.sql").read_text()


def _state_of(error: Any) -> str | None:
    state: str | None = error.diag.sqlstate
    return state


def _literal(text: str | None) -> str:
    return "NULL" if text is None else "'" + text.replace("'", "''") + "'"
