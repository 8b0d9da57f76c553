"""Connects the statements of Django with the core."""

import functools
from collections.abc import Callable
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper

from .._django.schemas import tenant_of
from .._observers import Observer, observe
from .._queries.core import unsupported
from .._queries.drivers import ServedCursor
from .._queries.reports import explain_unasked
from .._queries.sessions import Session, session_of
from ._instances import request
from ._querysets import wants_cache
from ._site import site

HIT_PREFIX = "/* cache hit */ "


def on_connect(connection: BaseDatabaseWrapper, **_: object) -> None:
    observer = observe(connection, QueryObserver)
    observer.session = session_of(connection.connection)
    if observer.session:
        # It may come from a pool, and earlier receivers of the signal may have changed its settings.
        observer.session.forget_scope()


class QueryObserver(Observer):
    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        super().__init__(connection)
        self.session: Session | None = None
        operations: Any = connection.ops
        operations.last_executed_query = functools.partial(_logged_query, operations, operations.last_executed_query)

    def before(self, sql: object) -> None:
        if self.session and (core := site().core):
            core.commits.before(self.session, sql)

    def read(self, wrapper: Any, sql: Any, params: Any, execute: Callable[[], object]) -> ServedCursor | None:
        if not (wants_cache() and (core := site().core)):
            explain_unasked(self.session.text_of(sql) if self.session else sql)
            return None
        if self.session is None:
            core.reports.bypassed(str(sql), unsupported(self.connection.display_name))
            return None
        self.connection.validate_no_broken_transaction()
        tenant = tenant_of(self.connection)
        with self.connection.wrap_database_errors:
            return core.reader.read(
                self.session, wrapper.cursor, sql, params, execute, tenant=tenant, must_check=request.changes_data
            )

    def after(self) -> None:
        if self.session and (core := site().core):
            core.commits.after(self.session)

    ended = after


def _logged_query(operations: Any, original: Callable[..., Any], cursor: Any, sql: Any, params: Any) -> Any:
    """The text for `connection.queries`, the logger `django.db.backends`, and the debug toolbar."""
    if isinstance(cursor, ServedCursor):
        if cursor.is_hit:
            return HIT_PREFIX + operations.compose_sql(sql, params)
        cursor = cursor.original
    return original(cursor, sql, params)
