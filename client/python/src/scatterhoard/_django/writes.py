"""`Writes` for Django: it takes models, and sends after the commit. `scatterhoard.django` exports it."""

import functools
import logging
import re
from collections.abc import Coroutine, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeAlias

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import DEFAULT_DB_ALIAS, connections, models, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.asyncio import async_unsafe

from .. import writes
from .._connection.cluster import log
from .._rows import Row, Table, row_arguments
from .._runtime.threads import run
from .._settings import Seconds, _flag
from .._sql_values import encode_name
from .._writes.operations import Operation, Operations, Write, encode
from .._writes.queue import Queue
from .fields import as_selected, from_column
from .rows import ModelRow, encode_for_model, model_row, table_row, tables_of
from .schemas import Naming, watched_aliases
from .sql import select, write_directly
from .worker import Databases, databases_of

Target: TypeAlias = models.Model | ModelRow | Row

BLOCKS_LOOP = "Writes would block the event loop; use scatterhoard.django.AsyncWrites"


@dataclass
class _Deferred:
    """Its `send` is a callback of `on_commit`, so Django forgets it at a rollback."""

    client: "_Client"
    write: Write
    # A test can run callbacks, and leave them registered.
    is_sent: bool = False

    def send(self) -> None:
        self.is_sent = True
        self.client._send(self.write)


class _Client:
    def __init__(
        self,
        urls: str | Sequence[str],
        queue: str = "default",
        *,
        using: str = DEFAULT_DB_ALIAS,
        robust: bool = False,
        timeout: Seconds = 1,
        prefer_leader: bool = False,
        qualify: bool = False,
        schema: str | None = None,
        metrics: bool = False,
        spans: bool = False,
        span_keys: bool = False,
    ) -> None:
        urls = [url.strip() for url in re.split("[;,]", urls)] if isinstance(urls, str) else urls
        self._writes = writes.Writes(
            urls, queue, timeout=timeout, prefer_leader=prefer_leader, metrics=metrics, spans=spans, span_keys=span_keys
        )
        # A wait in a thread could not be cancelled.
        self._waits = writes.AsyncWrites(urls, queue, timeout=timeout, spans=spans)
        self._using = using
        watched_aliases.add(using)
        self._is_robust = robust
        if not isinstance(schema, str | None):
            raise TypeError(f"schema must be the name of a schema, not {schema!r}")
        self._naming = Naming(schema, _flag("qualify", qualify))
        self._identity = frozenset((it.label, it.database) for it in self._writes._route.addresses), queue
        if settings.configured and using in settings.DATABASES:
            self._databases().add(settings.DATABASES[using])

    def row(self, model: models.Model | type[models.Model], /, **key: object) -> ModelRow:
        """Names a row without a query: `row(post)`, `row(Post, pk="17")`, or `row(Daily, post=post, day=today)` by a
        unique key. For the queue, two keys of a row are two rows, whose operations can overtake each other."""
        return model_row(model, key)

    @async_unsafe(BLOCKS_LOOP)
    def _send_on_commit(self, target: Target, operation: Operation) -> None:
        connection = connections[self._using]
        if isinstance(target, Row):
            write = encode(target, operation)
        else:
            write = encode_for_model(self._routed(target), operation, connection)
        table = self._naming.name_for_worker(connection, write.row[0].decode())
        write = write._replace(row=(b".".join(map(encode_name, table.split(".", 1))), *write.row[1:]))
        if self._writes._is_memory:
            return write_directly(connection, write)
        is_unused = connection.connection is None and not connection.in_atomic_block
        if not (is_unused and connection.settings_dict["AUTOCOMMIT"]):
            return connection.on_commit(_Deferred(self, write).send, robust=self._is_robust)
        # `on_commit` would connect to the database, which may be down.
        try:
            self._send(write)
        except Exception as error:
            if not self._is_robust:
                raise
            logging.getLogger("django.db.backends.base").exception("a queued write failed: %s", error)

    def _send(self, write: Write) -> None:
        queue = self._writes._queue()
        assert isinstance(queue, Queue), "memory:// writes directly"
        self._databases().check_write(connections[self._using], queue, write)
        self._writes._send(write)

    def _databases(self) -> Databases:
        return databases_of(*self._identity)

    @async_unsafe(BLOCKS_LOOP)
    def _load(self, target: models.Model | ModelRow, uncommitted: bool | None) -> dict[str, Any] | None:
        row, connection = self._routed(target), connections[self._using]
        connection.validate_no_broken_transaction()
        receipts = None
        if not self._writes._is_memory:
            self._databases().check_load(connection)
            receipts = self._naming.name_of_receipts(connection)
        values = {}
        for owner in tables_of(row._model):
            part, fields = table_row(row, owner, connection), owner._meta.local_concrete_fields
            part = replace(part, table=Table(self._naming.name_for_worker(connection, part.table.name), part.table.key))
            unsent = self._unsent(connection, part)
            if unsent and uncommitted is None:
                _warn_of_uncommitted(row._model)
            read = functools.partial(select, connection, part, [str(it.column) for it in fields], receipts)
            if (loaded := run(self._writes._queue().load(part, read, unsent if uncommitted else ()))) is None:
                return None
            pending = {**part.key, **loaded.changed}
            for field in fields:
                if (name := str(field.column)) in loaded.unchanged:
                    value = loaded.unchanged[name]
                else:
                    value = as_selected(field, pending.get(name), connection)
                values[field.attname] = from_column(field, value, connection)
        return values

    def _unsent(self, connection: BaseDatabaseWrapper, row: Row) -> list[Write]:
        """Returns the operations on a row in the open transaction, also from other objects for this queue."""
        name = row_arguments(row)
        owners = (getattr(callback[1], "__self__", None) for callback in connection.run_on_commit)
        deferred = (it for it in owners if isinstance(it, _Deferred) and not it.is_sent)
        return [it.write for it in deferred if it.client._identity == self._identity and it.write.row == name]

    def _routed(self, target: models.Model | ModelRow) -> ModelRow:
        """Otherwise the worker would change the row with this key in another database."""
        row = model_row(target, {})
        if row._instance is not None:
            alias = router.db_for_write(row._model, instance=row._instance)
        else:
            choices = (it.db_for_write(row._model) for it in router.routers if hasattr(it, "db_for_write"))
            alias = next(filter(None, choices), self._using)
        if alias != self._using:
            raise ValueError(
                f"the {row._model.__name__} is in the database {alias!r}, but this queue is for {self._using!r}; "
                f"use another queue, with using={alias!r}"
            )
        return row


class Writes(_Client, Operations[Target, None]):
    """Like `scatterhoard.Writes`, for instances of models and names of fields. The worker of the queue must write to
    the database `using`. `urls` may be the `LOCATION` of a cache.

    A call checks its input at once, and sends it in `on_commit`. So in a transaction, only the end of `atomic`
    acknowledges it. An error there skips the later callbacks and writes; with `robust`, Django logs it instead.

    Instances do not change, and no signal is sent. `auto_now` applies only to new rows, and `on_delete` never.

    A call is refused if the application has changed the search path, and the worker could find another table. With
    `qualify`, it names the schema of such a table instead. `schema` states the `--schema` of the worker.

    In tests, sending is refused unless the worker writes to the test database. The URL `memory://` needs no worker:
    each call changes the database `using` at once, in the transaction of the caller.
    """

    def load(self, row: models.Model | ModelRow, *, uncommitted: bool | None = None) -> dict[str, Any] | None:
        """Returns the fields after the pending operations, as `QuerySet.values` does, or None without a row. It is no
        instance, whose `save` would count these operations twice. In a new row, computed values are None.

        The operations of the open transaction count only with `uncommitted=True`. False omits them without a warning.
        """
        return self._load(row, uncommitted)

    @async_unsafe(BLOCKS_LOOP)
    def wait_until_written(self, timeout: Seconds | None = 30) -> None:
        """Does not cover the operations of an open transaction."""
        self._writes.wait_until_written(timeout)

    def close(self) -> None:
        self._writes.close()

    def _submit(self, row: Target, operation: Operation) -> None:
        self._send_on_commit(row, operation)


class AsyncWrites(_Client, Operations[Target, Coroutine[Any, Any, None]]):
    """Like `Writes`, for async views. As Django's queries do, operations run in the thread that has the transaction."""

    async def load(self, row: models.Model | ModelRow, *, uncommitted: bool | None = None) -> dict[str, Any] | None:
        return await sync_to_async(self._load)(row, uncommitted)

    async def wait_until_written(self, timeout: Seconds | None = 30) -> None:
        await self._waits.wait_until_written(timeout)

    async def aclose(self) -> None:
        await sync_to_async(self._writes.close)()

    async def _submit(self, row: Target, operation: Operation) -> None:
        await sync_to_async(self._send_on_commit)(row, operation)


@functools.cache
def _warn_of_uncommitted(model: type[models.Model]) -> None:
    log.warning(
        "a load of a %s lacks the operations of its own transaction, which are sent after the commit; pass "
        "uncommitted=True to include them, or False to omit this warning",
        model.__name__,
    )
