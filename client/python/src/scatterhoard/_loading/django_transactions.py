"""Tells each running load about the transactions of Django whose uncommitted writes it may have read.

Its result must not be cached before their commit: nothing would invalidate it after a rollback.
"""

import re
from typing import Any

from django.apps import apps
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from .._observers import Observer, observe
from .._statements import effect_of
from .deadlock import Transaction, outer_loads

ROLLBACK = re.compile(r"(?:\A|;)\s*rollback\b", re.I)


class Writing(Observer):
    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        super().__init__(connection)
        # The open transaction, if it has written. Its earlier statements are unknown.
        self._written = Transaction() if _is_in_transaction(connection) else None

    def before(self, sql: object) -> None:
        if not _is_in_transaction(self.connection):
            return
        if self._written is None and ((effect := effect_of(sql)).writes or effect.calls):
            self._written = Transaction()
        elif self._written is not None and isinstance(sql, str) and ROLLBACK.search(sql):
            # To a savepoint. A commit does not confirm what was read before.
            self._written = Transaction()
        self.record_query()

    def record_query(self) -> None:
        if self._written is not None:
            for load in outer_loads.get():
                load.transactions.add(self._written)

    def committed(self) -> None:
        if self._written is not None:
            self._written.is_committed = True

    def ended(self) -> None:
        self._written = None


def observe_connections(*, starts_loader: bool) -> None:
    """Observes those of this thread before their next transaction, which would otherwise count as written."""
    for connection in connections.all(initialized_only=True):
        observer = observe(connection, Writing)
        # cachalot answers queries without a statement, also from uncommitted rows. So any loader may make one.
        if starts_loader and _is_in_transaction(connection) and apps.is_installed("cachalot"):
            observer.record_query()


def _observe_at_each_cursor(wrapper_class: Any) -> None:
    """Reaches the connections that were opened before this module was imported, in any thread."""
    create = wrapper_class._cursor

    def cursor(connection: BaseDatabaseWrapper, *args: Any, **kwargs: Any) -> Any:
        observe(connection, Writing)
        return create(connection, *args, **kwargs)

    wrapper_class._cursor = cursor


def _on_connect(connection: BaseDatabaseWrapper, **_: object) -> None:
    observe(connection, Writing).ended()


def _is_in_transaction(connection: BaseDatabaseWrapper) -> bool:
    return connection.connection is not None and not connection.autocommit


connection_created.connect(_on_connect)
_observe_at_each_cursor(BaseDatabaseWrapper)
