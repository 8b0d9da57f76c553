"""The adapter for SQLAlchemy 2. It works on the driver's rows, below the ORM."""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine

from .core import Core, unsupported
from .reports import Expected
from .sessions import Session, session_of

OPTION = "cached"


def attach(core: Core, engine: Engine) -> None:
    # The copies that `execution_options` makes share the dialect.
    dialect: Any = engine.dialect
    if (attached := vars(dialect).setdefault("_scatterhoard_adapter", adapter := Adapter(core))) is not adapter:
        if attached.core is not core:
            raise ValueError("the engine is attached to another Queries; use one with all tables")
        return
    # Listeners of the dialect get the final statement, after all listeners of the engine.
    for name in ("do_execute", "do_execute_no_params", "do_executemany"):
        event.listen(dialect, name, functools.partial(adapter.execute, getattr(dialect, name), name))
    # The event `commit` comes before the commit.
    dialect.do_commit = adapter.observed(dialect.do_commit, lambda it: it)
    dialect.do_commit_twophase = adapter.observed(dialect.do_commit_twophase, lambda it: it.connection)
    event.listen(engine.pool, "checkout", functools.partial(_on_checkout, engine))


class Adapter:
    def __init__(self, core: Core) -> None:
        self.core = core

    def execute(self, method: Callable[..., object], name: str, cursor: Any, sql: str, *rest: Any) -> bool:
        *values, context = rest
        is_wanted = context is not None and context.execution_options.get(OPTION)
        if not (session := context and _session(context.root_connection.connection)):
            if is_wanted:
                self.core.reports.bypassed(sql, unsupported(f"{context.dialect.name} with {context.dialect.driver}"))
            return False
        execute = functools.partial(method, cursor, sql, *rest)
        self.core.commits.before(session, sql)
        try:
            served = None
            if is_wanted and (name == "do_executemany" or getattr(cursor, "name", None)):
                self.core.reports.bypassed(sql, Expected("it streams its rows, or has many sets of parameters"))
            elif is_wanted:
                served = self.core.reader.read(session, cursor, sql, values[0] if values else None, execute)
            if served:
                context.cursor = served
            else:
                execute()
        finally:
            self.core.commits.after(session)
        return True

    def observed(self, commit: Callable[..., None], pooled: Callable[[Any], Any]) -> Callable[..., None]:
        def call(connection: Any, *args: Any, **kwargs: Any) -> None:
            session = _session(pooled(connection))
            try:
                commit(connection, *args, **kwargs)
            finally:
                if session:
                    self.core.commits.after(session)

        return call


@contextlib.contextmanager
def driver_connection(bind: Engine | Connection) -> Iterator[Any]:
    with bind.connect() if isinstance(bind, Engine) else contextlib.nullcontext(bind) as connection:
        yield connection.connection.dbapi_connection


def _session(pooled: Any) -> Session | None:
    return session_of(getattr(pooled, "dbapi_connection", pooled))


def _on_checkout(engine: Engine, connection: Any, *_: object) -> None:
    """Other listeners of this event often select a tenant or a role, on the driver's own cursor."""
    listeners: Any = engine.pool.dispatch.checkout
    if len(listeners) > 1 and (session := session_of(connection)):
        session.forget_scope()
