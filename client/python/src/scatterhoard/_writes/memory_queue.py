"""The queues of `memory://`, for tests. They have no worker, so operations stay pending until a test takes them."""

import functools
import json
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from .._address import Address
from .._rows import Row, row_arguments
from .._runtime import LoaderCall, process_identity
from .._sql_values import Json, decode_value, split_object
from ..errors import Full
from .effects import change_of
from .operations import Write
from .queue import Loaded, Selection

# A program that is no test must not lose its writes unnoticed.
RECORDED_COUNT_MAX = 100_000

_recorded: dict[Hashable, deque[Write]] = {}


@dataclass(frozen=True)
class RecordedWrite:
    """An operation as a worker would get it: decimals, UUIDs, dates and times without a zone are texts."""

    operation: str
    """The name of the method. `set_member` is a `merge`."""
    table: str
    key: dict[str, Any]
    column: str | None = None
    value: Any = None
    """For `put` and `update`, the columns."""
    initial: dict[str, Any] | None = None
    """The columns of `or_insert`."""


class MemoryQueue:
    def __init__(self, name: bytes, address: Address) -> None:
        self._name = name
        self._writes = _recorded.setdefault((process_identity(), address, name), deque())

    async def write(self, write: Write) -> None:
        if len(self._writes) >= RECORDED_COUNT_MAX:
            raise Full("memory:// has no worker, and its queue is full; call take_recorded()")
        self._writes.append(write)

    async def wait_until_written(self, seconds: float) -> None:
        pass

    async def load(self, row: Row, select: Callable[[str], Any], later: Sequence[Write] = ()) -> Loaded | None:
        name = row_arguments(row)
        selection = Selection(await LoaderCall(functools.partial(select, f"{self._name.decode()}:0")))
        return selection.loaded(selection.json, [*(it for it in self._writes.copy() if it.row == name), *later])

    async def close(self) -> None:
        pass

    def take(self) -> list[RecordedWrite]:
        return [_describe(self._writes.popleft()) for _ in range(len(self._writes))]


def _describe(write: Write) -> RecordedWrite:
    (table, key, *_), (initial, verb, column, operand) = write.row, change_of(write)
    value: Any = None
    if verb == "UNSET":
        verb, value = "remove_member", operand.decode()
    elif operand:
        value = json.loads(operand) if column else _plain(operand)
    return RecordedWrite(verb.lower(), table.decode(), _plain(key), column, value, _plain(initial) if initial else None)


def _plain(columns: bytes) -> dict[str, Any]:
    values = {name: decode_value(it) for name, it in split_object(columns).items()}
    return {name: json.loads(it.text) if isinstance(it, Json) else it for name, it in values.items()}
