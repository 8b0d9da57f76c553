"""Compares the table that a name means on Django's connection with the one that it means for a worker.

They differ if the application changes PostgreSQL's search path, as for a schema per tenant. A connection asks only if
an option, its backend or one of its statements suggests that. It then asks for each table once, and again after a
statement that may have changed the path.
"""

import re
import weakref
from dataclasses import dataclass
from typing import Any, NamedTuple

from django.db import InterfaceError, OperationalError
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from .._observers import Observer, observe
from .._statements import effect_of
from .sql import RECEIPTS, query

SETS_PATH = re.compile(r"search_path|set_config|\bSET\s+(\w+\s+)?(SCHEMA|ROLE|AUTHORIZATION)\b", re.I)
# The starts of calls that sites without tenants make in each request, as for locks and audit logs.
KEEPS_PATH = re.compile(r"\b(?:pg_\w++|nextval)\(|\bset_config\((?='(?!search_path|role|session_auth)[\w.]++',)", re.I)
PATH_ENTRY = re.compile(r'"((?:[^"]|"")*)"|([^\s,]+)')
NAMESAKES = """
    SELECT nspname, pg_table_is_visible(pg_class.oid), setting, reset_val, current_user, session_user
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace,
        (SELECT max(setting) AS setting, max(reset_val) AS reset_val FROM pg_settings WHERE name = 'search_path') path
    WHERE relname = %s AND relkind IN ('r', 'p', 'v', 'f') AND relpersistence <> 't'"""
# The status of a connection without a transaction, in libpq.
IDLE = 0
# Beyond this, a connection asks again.
TABLES_COUNT_MAX = 1000


class Schemas(NamedTuple):
    """The schemas in which a name finds its table."""

    current: str | None
    initial: str | None
    """With the search path that a new connection has."""
    is_unique: bool
    has_initial_path: bool = False
    """The search path and the role are those of a new connection, so the same holds for all names."""


# The aliases that have a `Writes`. Their connections are watched from the start.
watched_aliases: set[str] = set()
# For outages: the last answer to any connection, by `_place`.
_last_answers: dict[object, Schemas] = {}
# The connections of the driver that may have another path than a new one. They keep it in a pool.
_in_doubt = weakref.WeakSet[Any]()


@dataclass(frozen=True)
class Naming:
    """The options of `Writes` for schemas."""

    schema: str | None
    qualifies: bool

    def name_for_worker(self, connection: BaseDatabaseWrapper, table: str) -> str:
        if connection.vendor != "postgresql" or "." in table or _is_doomed(connection):
            return table
        if not self._may_differ(connection):
            return table
        try:
            current, initial, is_unique, _ = _schemas(connection, table)
        except (InterfaceError, OperationalError):
            if connection.in_atomic_block:
                raise
            # The database is down. The write is still queued if its table is not in question.
            has_set_path, last = _watcher(connection).has_set_path, _last_answers.get(_place(connection, table))
            if not (self._expects_tenants(connection) or has_set_path):
                return table
            if not (last and (last.is_unique or (tenant_of(connection) and not has_set_path))):
                raise
            current, initial, is_unique, _ = last
        if current == (self.schema or initial) or (is_unique and current == initial):
            return table
        if current and self.qualifies:
            return f"{current}.{table}"
        if current and is_unique:
            return table
        raise ValueError(
            f"with the current search path, {table} is {f'in the schema {current!r}' if current else 'not found'}, but "
            "the worker could change the table of another schema. Give Writes qualify=True, and the worker --table "
            f"SCHEMA.{table}; or, if the worker has --schema, give Writes the same `schema`"
        )

    def name_of_receipts(self, connection: BaseDatabaseWrapper) -> str:
        # A receiver of `connection_created` may select a tenant.
        connection.ensure_connection()
        is_in_question = connection.vendor == "postgresql" and self._may_differ(connection)
        return receipts_table(connection) if is_in_question else RECEIPTS

    def _may_differ(self, connection: BaseDatabaseWrapper) -> bool:
        return self._expects_tenants(connection) or _watcher(connection).is_in_doubt()

    def _expects_tenants(self, connection: BaseDatabaseWrapper) -> bool:
        return bool(self.qualifies or self.schema or tenant_of(connection) or _sets_path_itself(connection))


def receipts_table(connection: BaseDatabaseWrapper) -> str:
    """The path of a tenant may lack it, or have a copy."""
    schema = _schemas(connection, RECEIPTS).initial if connection.vendor == "postgresql" else None
    return f"{schema}.{RECEIPTS}" if schema else RECEIPTS


class _Watcher(Observer):
    """Keeps the schemas of tables while the path of a connection cannot have changed."""

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        super().__init__(connection)
        self.tables: dict[str, Schemas] = {}
        self.has_set_path = False
        self.is_provisional = True
        """The end of the transaction may undo a change."""
        self.has_seen_start = False
        """It has observed all statements since Django got the connection."""
        self._tenant: object = None

    def is_in_doubt(self) -> bool:
        own = self.connection.connection
        return own is not None and (own in _in_doubt or not self.has_seen_start)

    def before(self, sql: object) -> None:
        self.update()
        if self._tenant and isinstance(sql, str) and sql.startswith("SET search_path = "):
            # django-tenants repeats it for each cursor.
            return
        if not effect_of(sql).may_set:
            return
        self.forget()
        effect = effect_of(sql := KEEPS_PATH.sub(" ", sql) if isinstance(sql, str) else sql)
        sets_path = bool(SETS_PATH.search(str(sql)))
        self.has_set_path |= sets_path
        if (sets_path or effect.calls or effect.may_define) and self.connection.connection is not None:
            _in_doubt.add(self.connection.connection)

    def forget(self) -> None:
        self.tables, self.is_provisional = {}, True

    def update(self) -> None:
        if (tenant := tenant_of(self.connection)) != self._tenant or len(self.tables) > TABLES_COUNT_MAX:
            self.tables, self._tenant = {}, tenant
        if self.is_provisional and _status(self.connection) == IDLE:
            self.tables, self.is_provisional = {}, False


def _watcher(connection: BaseDatabaseWrapper) -> _Watcher:
    return observe(connection, _Watcher)


def _on_connect(connection: BaseDatabaseWrapper, **_: object) -> None:
    if connection.vendor == "postgresql" and connection.alias in watched_aliases:
        (watcher := _watcher(connection)).forget()
        watcher.has_set_path = False
        watcher.has_seen_start = True


def watch_new_connections() -> None:
    """Runs before all other receivers, which may set the path. Django has no argument for that."""
    connection_created.connect(_on_connect)
    with connection_created.lock:
        connection_created.receivers.insert(0, connection_created.receivers.pop())


watch_new_connections()


def _schemas(connection: BaseDatabaseWrapper, table: str) -> Schemas:
    if _sets_path_itself(connection) and not tenant_of(connection):
        return _look_up(connection, table)
    connection.ensure_connection()
    (watcher := _watcher(connection)).update()
    if (schemas := watcher.tables.get(table)) is None:
        schemas = _look_up(connection, table)
        # Another process may create a missing table.
        if schemas.current or schemas.initial:
            watcher.tables[table] = schemas
            watcher.has_set_path |= schemas.current != schemas.initial and not tenant_of(connection)
    if schemas.has_initial_path and not watcher.is_provisional:
        _in_doubt.discard(connection.connection)
    return schemas


def _look_up(connection: BaseDatabaseWrapper, table: str) -> Schemas:
    if not (rows := query(connection, NAMESAKES, [table])):
        return Schemas(None, None, is_unique=True)
    current = initial = next((schema for schema, is_visible, *_ in rows if is_visible), None)
    path, initial_path, role, login = rows[0][2:]
    initial_role = connection.settings_dict["OPTIONS"].get("assume_role") or login
    if not (has_initial_path := (path, role) == (initial_path, initial_role)):
        entries = (plain.lower() or exact.replace('""', '"') for exact, plain in PATH_ENTRY.findall(initial_path))
        searched = (initial_role if it == "$user" else it for it in entries)
        initial = next((it for it in searched if any(it == row[0] for row in rows)), None)
    if len(_last_answers) > TABLES_COUNT_MAX:
        _last_answers.clear()
    schemas = _last_answers[_place(connection, table)] = Schemas(current, initial, len(rows) == 1, has_initial_path)
    return schemas


def _place(connection: BaseDatabaseWrapper, table: str) -> object:
    return connection.alias, connection.settings_dict["NAME"], tenant_of(connection), table


def _sets_path_itself(connection: BaseDatabaseWrapper) -> bool:
    """Backends for tenants do so when a cursor is opened, so no statement has shown it yet."""
    return any("_cursor" in vars(it) for it in type(connection).__mro__ if it is not BaseDatabaseWrapper)


def tenant_of(connection: BaseDatabaseWrapper) -> object:
    """The attributes of django-tenants."""
    schema = getattr(connection, "schema_name", None)
    return schema and (schema, getattr(connection, "include_public_schema", True))


def _status(connection: BaseDatabaseWrapper) -> int:
    return IDLE if connection.connection is None else int(connection.connection.info.transaction_status)


def _is_doomed(connection: BaseDatabaseWrapper) -> bool:
    """The transaction takes no more queries, and its writes are never sent."""
    return connection.in_atomic_block and connection.needs_rollback
