"""`Writes` for Django: it takes models, and sends after the commit. `scatterhoard.django` exports it."""

import functools
import re
from collections.abc import Coroutine, Sequence
from typing import Any, TypeAlias

from asgiref.sync import sync_to_async
from django.db import DEFAULT_DB_ALIAS, connections, models, router
from django.db.backends.base.base import BaseDatabaseWrapper
from django.utils.asyncio import async_unsafe

from . import writes
from ._django_fields import as_selected, from_column
from ._django_rows import ModelRow, encode_for_model, model_row, table_row, tables_of
from ._operations import Operation, Operations, encode
from ._rows import Row
from ._settings import Seconds
from ._threads import run

Target: TypeAlias = models.Model | ModelRow | Row

BLOCKS_LOOP = "Writes would block the event loop; use scatterhoard.django.AsyncWrites"


class _Client:
    def __init__(
        self,
        urls: str | Sequence[str],
        queue: str = "default",
        *,
        using: str = DEFAULT_DB_ALIAS,
        robust: bool = False,
        timeout: Seconds = 1,
    ) -> None:
        urls = [url.strip() for url in re.split("[;,]", urls)] if isinstance(urls, str) else urls
        self._writes = writes.Writes(urls, queue, timeout=timeout)
        # A wait in a thread could not be cancelled.
        self._waits = writes.AsyncWrites(urls, queue, timeout=timeout)
        self._using = using
        self._is_robust = robust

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

        def send() -> None:
            self._writes._send(write)

        is_unused = connection.connection is None and not connection.in_atomic_block
        if is_unused and connection.settings_dict["AUTOCOMMIT"] and not self._is_robust:
            # `on_commit` would connect to the database.
            send()
        else:
            connection.on_commit(send, robust=self._is_robust)

    @async_unsafe(BLOCKS_LOOP)
    def _load(self, target: models.Model | ModelRow) -> dict[str, Any] | None:
        row, connection = self._routed(target), connections[self._using]
        values = {}
        for owner in tables_of(row._model):
            part, fields = table_row(row, owner, connection), owner._meta.local_concrete_fields
            select = functools.partial(_select, connection, part, [str(it.column) for it in fields])
            if (loaded := run(self._writes._queue().load(part, select))) is None:
                return None
            pending = {**part.key, **loaded.changed}
            for field in fields:
                if (name := str(field.column)) in loaded.unchanged:
                    value = loaded.unchanged[name]
                else:
                    value = as_selected(field, pending.get(name), connection)
                values[field.attname] = from_column(field, value, connection)
        return values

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
    """

    def load(self, row: models.Model | ModelRow) -> dict[str, Any] | None:
        """Returns the fields after the pending operations, as `QuerySet.values` does, or None without a row. It is no
        instance, whose `save` would count these operations twice. In a new row, computed values are None."""
        return self._load(row)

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

    async def load(self, row: models.Model | ModelRow) -> dict[str, Any] | None:
        return await sync_to_async(self._load)(row)

    async def wait_until_written(self, timeout: Seconds | None = 30) -> None:
        await self._waits.wait_until_written(timeout)

    async def aclose(self) -> None:
        await sync_to_async(self._writes.close)()

    async def _submit(self, row: Target, operation: Operation) -> None:
        await sync_to_async(self._send_on_commit)(row, operation)


def _select(connection: BaseDatabaseWrapper, row: Row, columns: list[str], bucket: str) -> writes.Selected:
    def quoted(name: str) -> str:
        return connection.ops.quote_name(name).replace("%", "%%")

    table = ".".join(map(quoted, row.table.name.split(".")))
    selected = ", ".join(f"found.{quoted(it)}" for it in columns)
    condition = " AND ".join(f"found.{quoted(it)} = %s" for it in row.key)
    with connection.cursor() as cursor:
        cursor.execute(
            f"SELECT (SELECT number FROM scatterhoard_batches WHERE bucket = %s), {selected} "
            f"FROM (SELECT 1) AS one LEFT JOIN {table} AS found ON {condition}",
            [bucket, *row.key.values()],
        )
        receipt, *values = cursor.fetchone()
    found = dict(zip(columns, values, strict=True))
    return None if found[next(iter(row.key))] is None else found, receipt
