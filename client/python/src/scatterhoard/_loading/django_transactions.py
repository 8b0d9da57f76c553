"""Tells each running load about the transactions of Django whose uncommitted writes it may have read.

Its result must not be cached before their commit: nothing would invalidate it after a rollback.
"""

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created

from .._observers import Observer, observe
from .._statements import effect_of
from .deadlock import Transaction, outer_loads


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
        if self._written is not None:
            for load in outer_loads.get():
                load.transactions.add(self._written)

    def committed(self) -> None:
        if self._written is not None:
            self._written.is_committed = True

    def ended(self) -> None:
        self._written = None


def observe_connections() -> None:
    """Observes those that this thread has opened before this module was imported."""
    for connection in connections.all(initialized_only=True):
        observe(connection, Writing)


def _on_connect(connection: BaseDatabaseWrapper, **_: object) -> None:
    observe(connection, Writing).ended()


def _is_in_transaction(connection: BaseDatabaseWrapper) -> bool:
    return connection.connection is not None and not connection.autocommit


connection_created.connect(_on_connect)
