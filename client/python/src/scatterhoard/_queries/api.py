"""Cached queries for SQLAlchemy and plain SQL."""

import contextlib
import functools
import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Self, Unpack

from .core import Core, unsupported
from .drivers import Row
from .installation import Installer, TableStatus, script
from .options import DEFAULT_NAME, QueryOptions
from .reports import Explanation, QueryStats, explain, log
from .sessions import session_of
from .tables import TableName

Params = Sequence[Any] | Mapping[str, Any] | None


class Queries:
    """Caches the results of queries on PostgreSQL 14 or later, with psycopg 2 or 3. For Django, use the app
    `scatterhoard.queries` instead.

    A result contains each commit that ended `max_staleness` before the call, whoever wrote it, and at once the commits
    of `fetch` and of attached engines without asyncio. Where that cannot be proven, the query reads the database. No
    error of the cache reaches a query.

    `urls` are those of a `Cache`. `tables` are the tables that cached queries may read: `name` or `schema.name` in
    their exact case, or tables and models of SQLAlchemy. Create it once. All threads may use it, also after `fork`.
    """

    def __init__(self, urls: str | Sequence[str], *, tables: Iterable[object], **options: Unpack[QueryOptions]) -> None:
        if isinstance(tables, str | Mapping):
            raise TypeError("tables must be a list, as in tables=['products'] or tables=metadata.tables.values()")
        self._core = Core(urls, map(TableName.of, tables), options)

    def attach(self, engine: Any) -> None:
        """Caches the statements of an engine of SQLAlchemy that have the execution option `cached=True`, and observes
        its commits. Attach each engine that writes to the tables, before its first use."""
        from sqlalchemy.engine import Engine

        from . import sqlalchemy

        if not isinstance(engine := getattr(engine, "sync_engine", engine), Engine):
            raise TypeError(f"attach needs an Engine of SQLAlchemy, not {type(engine).__qualname__}")
        sqlalchemy.attach(self._core, engine)

    def fetch(self, pool: Any, sql: Any, params: Params = None) -> list[Row]:
        """Returns the rows of a statement as tuples. A statement that writes is committed, and is never cached.

        `pool` is one of psycopg_pool or `psycopg2.pool`, or an engine of SQLAlchemy, which this attaches. It cannot be
        a connection, because this could not see the writes of its transaction.
        """
        if hasattr(pool, "raw_connection") and not hasattr(pool, "sync_engine"):
            self.attach(pool)
            with pool.begin() as connection:
                values = params if params is None or isinstance(params, Mapping) else tuple(params)
                options = {"cached": True, "no_parameters": params is None}
                result = connection.exec_driver_sql(sql, values, execution_options=options)
                return [tuple(it) for it in result] if result.returns_rows else []
        if not hasattr(pool, "getconn") or inspect.iscoroutinefunction(pool.getconn):
            raise TypeError(f"fetch needs a blocking pool of psycopg or an Engine, not {type(pool).__qualname__}")
        with _borrowed(pool) as connection:
            return self._fetch(connection, sql, params)

    def changed(self, *tables: object) -> None:
        """Lets all processes see a commit at once that was not made by an attached engine. Call it after the commit."""
        self._core.changed(map(TableName.of, tables))

    def explain(self, call: Callable[[], object]) -> Explanation:
        """Calls a function, and returns the outcome of each query of `fetch` and of attached engines in it, with the
        reason of each bypass."""
        return explain(call)

    def stats(self) -> QueryStats:
        """Returns the current counts of this process."""
        return self._core.reports.stats()

    def install(self, database: Any) -> list[TableStatus]:
        """Creates or repairs the schema `scatterhoard_queries`, and the triggers of the tables. Returns `status`, and
        logs its problems. Raises `InstallFailed`. On another database than PostgreSQL it does nothing.

        `database` is a connection or pool of psycopg, or an engine or connection of SQLAlchemy. Outside a transaction,
        each table is committed separately, and no statement of the application waits for more than 0.4 seconds at a
        time. With the option `name`, it removes the triggers that this name has installed on other tables.
        """
        with _installer(database) as installer:
            if installer is None:
                return []
            installer.install(self._core.tables, self._application(), lambda _: True)
            status = installer.status(self._core.tables)
        for table in status:
            if table.problem or table.needs_install:
                log.warning("%s", table)
        return status

    def install_sql(self) -> str:
        """Returns a script that installs the same, for an administrator or a migration."""
        return script(self._core.tables, self._application())

    def uninstall(self, database: Any) -> None:
        """Removes the schema and all its triggers, also those of other applications. Raises `InstallFailed`."""
        with _installer(database) as installer:
            if installer:
                installer.uninstall()

    def status(self, database: Any) -> list[TableStatus]:
        """Returns the state of each table."""
        with _installer(database) as installer:
            if installer is None:
                return [TableStatus(str(it), "is not in PostgreSQL 14 or later") for it in self._core.tables]
            return installer.status(self._core.tables)

    def close(self) -> None:
        """Closes the connections to the cluster; a later call opens others."""
        self._core.store.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _application(self) -> str | None:
        """Programs with the default name could be unrelated."""
        return None if self._core.settings.name == DEFAULT_NAME else self._core.settings.name

    def _fetch(self, connection: Any, sql: Any, params: Params) -> list[Row]:
        core, session = self._core, session_of(connection)
        with contextlib.closing(session.driver.cursor(connection) if session else connection.cursor()) as cursor:
            execute = functools.partial(cursor.execute, sql, *(() if params is None else [params]))
            try:
                served = None
                if session:
                    session.leave_pool()
                    core.commits.before(session, sql)
                    served = core.reader.read(session, cursor, sql, params, execute)
                else:
                    core.reports.bypassed(str(sql), unsupported(type(connection).__module__))
                if not served:
                    execute()
                rows = list((served or cursor).fetchall()) if served or cursor.description else []
                connection.commit()
            except BaseException:
                with contextlib.suppress(Exception):
                    connection.rollback()
                raise
            finally:
                if session:
                    core.commits.after(session)
        return rows


@contextlib.contextmanager
def _borrowed(pool: Any) -> Iterator[Any]:
    connection = pool.getconn()
    try:
        yield connection
    finally:
        pool.putconn(connection)


@contextlib.contextmanager
def _installer(database: Any) -> Iterator[Installer | None]:
    with contextlib.ExitStack() as stack:
        if hasattr(database, "sync_engine") or inspect.iscoroutinefunction(getattr(database, "close", None)):
            raise TypeError("the installation needs a blocking connection, not one for asyncio")
        if hasattr(database, "dialect"):
            from .sqlalchemy import driver_connection

            connection = stack.enter_context(driver_connection(database))
        elif hasattr(database, "getconn"):
            connection = stack.enter_context(_borrowed(database))
        elif hasattr(database, "cursor"):
            connection = database
        else:
            raise TypeError(
                f"the database must be a connection, a pool or an engine, not {type(database).__qualname__}"
            )
        if (installer := Installer.on(connection)) is None:
            log.warning("cached queries need PostgreSQL 14 or later with psycopg 2 or 3, so queries are not cached")
        yield installer
