"""The adapter for SQLAlchemy 2. It wraps methods of the dialect, so it works below the ORM and all listeners of events.
The event `commit` would also be too early."""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine

from .core import Core, unsupported
from .reports import explain_unasked
from .sessions import session_of

OPTION = "cached"


def attach(core: Core, engine: Engine) -> None:
    # The copies that `execution_options` makes share the dialect.
    dialect: Any = engine.dialect
    if (
        attached := vars(dialect).setdefault("_scatterhoard_adapter", adapter := Adapter(core, dialect))
    ) is not adapter:
        if attached.core is not core:
            raise ValueError("the engine is attached to another Queries; use one with all tables")
        return
    for name in ("do_execute", "do_execute_no_params", "do_executemany", "do_commit", "do_commit_twophase"):
        setattr(dialect, name, functools.partial(getattr(adapter, name), getattr(dialect, name)))
    event.listen(engine.pool, "checkout", _on_checkout)


class Adapter:
    """Each method gets the dialect's own as its first argument."""

    def __init__(self, core: Core, dialect: Any) -> None:
        self.core = core
        self._database = f"{dialect.name} with {dialect.driver}{' and asyncio' * dialect.is_async}"

    def do_execute(self, own: Callable[..., None], cursor: Any, sql: str, params: Any, context: Any = None) -> None:
        self._execute(functools.partial(own, cursor, sql, params, context), cursor, sql, params, context)

    def do_execute_no_params(self, own: Callable[..., None], cursor: Any, sql: str, context: Any = None) -> None:
        self._execute(functools.partial(own, cursor, sql, context), cursor, sql, None, context)

    def do_executemany(self, own: Callable[..., None], cursor: Any, sql: str, params: Any, context: Any = None) -> None:
        self._execute(functools.partial(own, cursor, sql, params, context), cursor, sql, None, context)

    def do_commit(self, own: Callable[..., None], pooled: Any) -> None:
        self._commit(functools.partial(own, pooled), pooled)

    def do_commit_twophase(self, own: Callable[..., None], connection: Connection, *args: Any, **kwargs: Any) -> None:
        self._commit(functools.partial(own, connection, *args, **kwargs), connection.connection)

    def _execute(self, execute: Callable[[], None], cursor: Any, sql: str, params: Any, context: Any) -> None:
        # A write runs the queries for its defaults in its own context.
        is_wanted = context and context.execution_options.get(OPTION) and not (context.is_crud or context.executemany)
        if not is_wanted:
            explain_unasked(sql)
        if (session := context and session_of(context.root_connection.connection.dbapi_connection)) is None:
            if is_wanted:
                self.core.reports.bypassed(sql, unsupported(self._database))
            return execute()
        self.core.commits.before(session, sql)
        try:
            if is_wanted and (served := self.core.reader.read(session, cursor, sql, params, execute)):
                context.cursor = served
            else:
                execute()
        finally:
            self.core.commits.after(session)

    def _commit(self, commit: Callable[[], None], pooled: Any) -> None:
        session = session_of(getattr(pooled, "dbapi_connection", pooled))
        try:
            commit()
        finally:
            if session:
                self.core.commits.after(session)


@contextlib.contextmanager
def driver_connection(bind: Engine | Connection) -> Iterator[Any]:
    if not isinstance(bind, Engine | Connection):
        raise TypeError("this is no connection; in Alembic's offline mode, use op.execute(queries.install_sql())")
    with bind.connect() if isinstance(bind, Engine) else contextlib.nullcontext(bind) as connection:
        yield connection.connection.dbapi_connection


def _on_checkout(connection: Any, *_: object) -> None:
    if session := session_of(connection):
        session.leave_pool()
