"""Writes to an SQL database through a queue in the cluster, which merges them for `hoard-writer`."""

import asyncio
import json
import math
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from decimal import Decimal
from typing import Any, Self, TypeAlias

from ._address import Address
from ._interruption import raise_interruption
from ._rows import Row, convert, key_type
from ._runtime import Runtime, process_identity, tasks
from ._runtime.threads import Threads, depth, run
from ._settings import Route, Seconds, _flag, _seconds
from ._sql_values import Json, encode_name
from ._writes.memory_queue import MemoryQueue
from ._writes.memory_queue import RecordedWrite as RecordedWrite
from ._writes.operations import Operation, Operations, Write, encode
from ._writes.queue import Loaded, Queue
from ._writes.telemetry import Telemetry

# The columns of a row, if it exists, and the receipt of its bucket, if there is one.
Selected: TypeAlias = tuple[Mapping[str, Any] | None, int | None]


class _Client:
    def __init__(
        self,
        urls: str | Sequence[str],
        queue: str = "default",
        *,
        timeout: Seconds = 1,
        prefer_leader: bool = False,
        metrics: bool = False,
        spans: bool = False,
        span_keys: bool = False,
    ) -> None:
        addresses = [Address.parse(url) for url in ([urls] if isinstance(urls, str) else urls)]
        if len({address.database for address in addresses}) != 1:
            raise ValueError("a queue needs at least one address, and the same database in all")
        self._is_memory = any(address.is_memory for address in addresses)
        if self._is_memory and len(addresses) > 1:
            raise ValueError("memory:// must be the only URL of a queue")
        self._name = encode_name(queue)
        self._telemetry = Telemetry(queue, metrics=metrics, spans=spans, span_keys=span_keys)
        prefers_leader = _flag("prefer_leader", prefer_leader)
        self._route = Route(addresses, _seconds("timeout", timeout), is_tracked=False, prefers_leader=prefers_leader)
        # A child keeps those of its parent untouched: closing them could disturb the parent's sockets.
        self._queues_by_process: dict[tuple[int, int], dict[Any, Queue]] = {}

    def __getstate__(self) -> dict[str, Any]:
        return vars(self) | {"_queues_by_process": {}}

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._name.decode()}>"

    def take_recorded(self) -> list[RecordedWrite]:
        """Returns the operations that a queue at `memory://` has got in this process, in order, and forgets them."""
        if not self._is_memory:
            raise ValueError("only a queue with the URL memory:// records its operations")
        return MemoryQueue(self._name, self._route.addresses[0]).take()

    def _queues(self) -> dict[Any, Queue]:
        """By the scope of their runtime."""
        return self._queues_by_process.setdefault(process_identity(), {})

    def _add_queue(self, runtime: Runtime) -> Queue | MemoryQueue:
        if self._is_memory:
            return MemoryQueue(self._name, self._route.addresses[0])
        return self._queues().setdefault(runtime.scope, Queue(self._name, self._route, runtime, self._telemetry))


class Writes(_Client, Operations[Row, None]):
    """A queue of operations on rows. `urls` and the options are as for `Cache`. It works in threads and after `fork`.

    An operation that returns is written exactly once, or becomes a dead letter. Operations on one row are written in
    the order of their returns. After `InDoubt`, which is raised after 30 seconds, or after an interruption, it is
    written once or never. After any other error, it is not written.

    For tests, the URL `memory://` only records the operations: see `take_recorded`.
    """

    def wait_until_written(self, timeout: Seconds | None = 30) -> None:
        """Waits until the database has all operations of the queue that were acknowledged before, to any process.
        Raises `NotWritten` after the timeout, and `DeadLetters` while the queue has rejected rows."""
        seconds = _wait_seconds(timeout)
        run(self._queue().wait_until_written(seconds))

    def load(self, row: Row, select: Callable[[str], Selected]) -> dict[str, Any] | None:
        """Returns the columns of a row as they will be after its pending operations, or None without a row.

        `select(bucket)` returns the row in the database, and `SELECT number FROM scatterhoard_batches WHERE bucket =
        ?`, both from **one** statement. It may be called again. It must select all columns that have operations.

        A changed column gets the type of its selected value. Without one, decimals, UUIDs, dates and times without a
        zone are texts. A row that is not yet created lacks the defaults of its table. Its documents may have 1 MiB.
        """
        return _columns(row, run(self._queue().load(row, select)))

    def close(self) -> None:
        """Closes the connection, unless others use it; a later call opens another."""
        if queue := self._queues().pop(depth.get(), None):
            run(queue.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _submit(self, row: Row, operation: Operation) -> None:
        self._send(encode(row, operation))

    def _send(self, write: Write) -> None:
        run(self._telemetry.write(write.row, self._queue().write(write)))

    def _queue(self) -> Queue | MemoryQueue:
        return self._queues().get(depth.get()) or self._add_queue(Threads(depth.get()))


class AsyncWrites(_Client, Operations[Row, Coroutine[Any, Any, None]]):
    """Like `Writes`, which documents the methods. A cancelled operation is written once or never."""

    async def wait_until_written(self, timeout: Seconds | None = 30) -> None:
        await self._queue().wait_until_written(_wait_seconds(timeout))

    async def load(self, row: Row, select: Callable[[str], Awaitable[Selected]]) -> dict[str, Any] | None:
        return _columns(row, await tasks.run(self._queue().load(row, select)))

    async def aclose(self) -> None:
        """Like `Writes.close`, for the running event loop."""
        if queue := self._queues().pop(asyncio.get_running_loop(), None):
            await queue.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _submit(self, row: Row, operation: Operation) -> Coroutine[Any, Any, None]:
        return self._send(encode(row, operation))

    async def _send(self, write: Write) -> None:
        await self._telemetry.write(write.row, self._queue().write(write))

    def _queue(self) -> Queue | MemoryQueue:
        queues = self._queues()
        if queue := queues.get(asyncio.get_running_loop()):
            return queue
        for loop in list(queues):
            if loop.is_closed():
                queues.pop(loop, None)
        return self._add_queue(tasks.Tasks())


def _wait_seconds(timeout: Seconds | None) -> float:
    return math.inf if timeout is None else _seconds("timeout", timeout)


def _columns(row: Row, loaded: Loaded | None) -> dict[str, Any] | None:
    if loaded is None:
        return None
    old = {**row.key, **loaded.selected}
    return {**row.key, **loaded.unchanged, **{name: _like(old.get(name), it) for name, it in loaded.changed.items()}}


def _like(old: object, new: object) -> object:
    if isinstance(new, Json):
        # SQLite has documents as texts.
        return new.text if isinstance(old, str) else json.loads(new.text)
    try:
        if isinstance(old, float) and isinstance(new, int | str):
            return float(new)
        return convert(str(new) if isinstance(old, Decimal) else new, key_type(old))
    except (TypeError, ValueError) as error:
        raise_interruption(error)
        return new
