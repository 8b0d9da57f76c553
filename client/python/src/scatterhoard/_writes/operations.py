"""The operations that all kinds of `Writes` have, and their arguments for `HOARD.WRITE`."""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any, Generic, Literal, NamedTuple, TypeVar

from .._resp import Command
from .._rows import Row, row_arguments
from .._sql_values import (
    OVERHEAD_BYTES,
    Encoded,
    encode_columns,
    encode_document,
    encode_name,
    integer,
    mapping,
    named,
)

Target = TypeVar("Target")
Result = TypeVar("Result")

# The limit of the server.
OPERATION_BYTES_MAX = 64 << 10


class Operation(NamedTuple):
    verb: Literal["ADD", "MUL", "SET", "PUSH", "REMOVE", "CLEAR", "MERGE", "UNSET", "PUT", "UPDATE", "DELETE"]
    column: str = ""
    value: Any = None


class Write(NamedTuple):
    """The arguments before and after `ID`."""

    row: Command
    change: Command


class Operations(ABC, Generic[Target, Result]):
    """Only `put`, and a row with `or_insert`, create a missing row. Otherwise an operation has no effect on it."""

    def add(self, row: Target, column: str, amount: int = 1) -> Result:
        """Adds to a counter. NULL counts as 0."""
        return self._submit(row, Operation("ADD", column, amount))

    def mul(self, row: Target, column: str, factor: int) -> Result:
        """Multiplies a counter."""
        return self._submit(row, Operation("MUL", column, factor))

    def set(self, row: Target, column: str, number: int) -> Result:
        """Sets a counter. `update` sets other values."""
        return self._submit(row, Operation("SET", column, number))

    def push(self, row: Target, column: str, element: object) -> Result:
        """Appends an element to a JSON array."""
        return self._submit(row, Operation("PUSH", column, element))

    def remove(self, row: Target, column: str, element: object) -> Result:
        """Removes all equal elements from a JSON array. 1 and 1.0 are different."""
        return self._submit(row, Operation("REMOVE", column, element))

    def clear(self, row: Target, column: str) -> Result:
        """Sets a column to an empty JSON array. For a counter, use `set`."""
        return self._submit(row, Operation("CLEAR", column))

    def set_member(self, row: Target, column: str, key: str, value: object) -> Result:
        """Sets a member of a JSON object."""
        return self.merge(row, column, {key: value})

    def remove_member(self, row: Target, column: str, key: str) -> Result:
        """Removes a member of a JSON object."""
        return self._submit(row, Operation("UNSET", column, key))

    def merge(self, row: Target, column: str, members: Mapping[str, object]) -> Result:
        """Sets several members of a JSON object. The others remain."""
        return self._submit(row, Operation("MERGE", column, mapping(members)))

    def put(self, row: Target, columns: Mapping[str, object]) -> Result:
        """Sets columns, and creates the row if it is missing. The key needs a unique index."""
        return self._submit(row, Operation("PUT", value=mapping(columns)))

    def update(self, row: Target, columns: Mapping[str, object]) -> Result:
        """Sets columns of a row that exists."""
        if not mapping(columns):
            raise ValueError("update needs at least one column")
        return self._submit(row, Operation("UPDATE", value=columns))

    def delete(self, row: Target) -> Result:
        """Deletes a row, if it exists."""
        return self._submit(row, Operation("DELETE"))

    @abstractmethod
    def _submit(self, row: Target, operation: Operation) -> Result: ...


def encode(row: Row, operation: Operation) -> Write:
    """Raises `TypeError` or `ValueError` for input that the server would refuse."""
    name = row_arguments(row)
    if operation.verb == "DELETE":
        return Write(name, (b"DELETE",))
    parts = [_word(b"INIT"), row._initial] if row._initial else []
    parts.append(_word(operation.verb.encode()))
    if operation.verb in ("PUT", "UPDATE"):
        parts.append(encode_columns(operation.value))
    else:
        parts.append(_word(encode_name(operation.column)))
        try:
            parts += _operand(operation)
        except (TypeError, ValueError) as error:
            raise named(f"column {operation.column}", error) from None
    size_bytes = OVERHEAD_BYTES + sum(it.size_bytes + OVERHEAD_BYTES for it in parts)
    if size_bytes > OPERATION_BYTES_MAX:
        raise ValueError(f"an operation on {row.table.name} has {size_bytes} bytes; the limit is {OPERATION_BYTES_MAX}")
    return Write(name, tuple(it.json for it in parts))


def _operand(operation: Operation) -> list[Encoded]:
    value = operation.value
    match operation.verb:
        case "ADD" | "MUL" | "SET":
            return [_word(b"%d" % integer(value))]
        case "PUSH" | "REMOVE":
            return [encode_document(value)]
        case "MERGE":
            members = encode_document({_member(key): it for key, it in value.items()})
            return [Encoded(members.json, members.size_bytes + OVERHEAD_BYTES * len(value))]
        case "UNSET":
            return [_word(_member(value).encode())]
    return []


def _member(key: object) -> str:
    """As in `json.dumps`, an integer becomes a text."""
    if type(key) is int:
        return str(key)
    if not isinstance(key, str):
        raise TypeError(f"the key of a member must be a str, not {type(key).__qualname__}")
    return key


def _word(word: bytes) -> Encoded:
    return Encoded(word, len(word))
