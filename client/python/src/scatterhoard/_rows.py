"""Tables and their rows. A queue compares the bytes of keys, so each key gets one form: that of the Rust library."""

import datetime as dt
import reprlib
from collections.abc import Mapping
from dataclasses import dataclass, replace
from decimal import Decimal
from enum import Enum
from typing import Any, Self
from uuid import UUID

from ._clock import real_class
from ._interruption import raise_interruption
from ._resp import Command
from ._sql_values import ZEROS_MAX, Encoded, encode_columns, encode_name, encode_value, integer, named

# Subclasses are before their bases.
KEY_TYPES = tuple(map(real_class, (bool, int, str, bytes, UUID, Decimal, dt.datetime, dt.date, dt.time)))
# Limits of the server.
KEY_COLUMNS_MAX = 16
ROW_BYTES_MAX = 2048
# An upper bound for the type and the lengths of a key column.
KEY_OVERHEAD_BYTES = 16


class Table:
    """A table, or `schema.table`, with the types of its key columns: `Table("posts", {"id": int})`.

    The types are `int`, `str`, `bytes`, `bool`, `UUID`, `Decimal`, `date`, `time`, and `datetime` with a zone. Keys are
    converted to them, so "17" and 17 are one row. With a type for `group`, each row needs `with_group`.
    """

    def __init__(self, name: str, key: Mapping[str, type], *, group: type | None = None) -> None:
        if not isinstance(name, str) or not isinstance(key, Mapping):
            raise TypeError('a table needs a name and the types of its key, as in Table("posts", {"id": int})')
        if not 1 <= len(key) <= KEY_COLUMNS_MAX:
            raise ValueError(f"a key has 1 to {KEY_COLUMNS_MAX} columns")
        for part in *name.split(".", 1), *key:
            encode_name(part)
        self.name = name
        self.key: dict[str, type] = {column: real_class(kind) for column, kind in key.items()}
        self.group: type | None = real_class(group)
        for kind in *self.key.values(), self.group or int:
            if kind not in KEY_TYPES:
                raise TypeError(f"a key cannot be {kind!r}; there are {', '.join(it.__name__ for it in KEY_TYPES)}")

    def row(self, /, *values: object, **by_column: object) -> "Row":
        """Names a row by the values of its key columns: `posts.row(17)`, or `daily.row(post=17, day="2026-01-31")`."""
        given = dict(zip(self.key, values, strict=False)) | by_column
        if given.keys() != self.key.keys() or len(values) + len(by_column) != len(given):
            raise TypeError(f"a row of {self.name} needs one value for each of: {', '.join(self.key)}")
        key = {name: _key(f"key {self.name}.{name}", given[name], kind) for name, kind in self.key.items()}
        encoded = encode_columns({name: _shortest(value) for name, value in key.items()}, KEY_OVERHEAD_BYTES)
        if len(self.name) + encoded.size_bytes > ROW_BYTES_MAX:
            raise ValueError(f"a key of {self.name} exceeds {ROW_BYTES_MAX} bytes, with the names")
        return Row(self, key, encoded)

    def __repr__(self) -> str:
        return f"<Table {self.name}>"


@dataclass(frozen=True, repr=False)
class Row:
    """The result of `Table.row`. Its methods return a new row."""

    table: Table
    key: Mapping[str, Any]
    """In the declared types."""
    _key: Encoded
    _group: bytes | None = None
    _initial: Encoded | None = None

    def or_insert(self, columns: Mapping[str, object] | None = None, /, **others: object) -> Self:
        """An operation first creates the row with these values if it is missing. The key needs a unique index."""
        return replace(self, _initial=encode_columns({**(columns or {}), **others}))

    def with_group(self, group: object) -> Self:
        """Rows of one group are written in order, as foreign keys require. Always name a row with the same group.
        Unless the table declares their type, "17" and 17 are two groups."""
        value = _key(f"group of {self.table.name}", group, self.table.group or key_type(group))
        return replace(self, _group=encode_value(_shortest(value)).json)

    def __hash__(self) -> int:
        return hash(self._key)

    def __repr__(self) -> str:
        return f"<Row {self.table.name} {self._key.json.decode()}>"


def row_arguments(row: Row) -> Command:
    """Returns table, key and group."""
    if not isinstance(row, Row):
        advice = "; models need scatterhoard.django.Writes" if hasattr(row, "_meta") else ""
        raise TypeError(f"expected the result of Table.row, not {type(row).__qualname__}{advice}")
    if row._group is None and row.table.group:
        raise ValueError(f"{row.table.name} declares a group, so its rows need with_group")
    return row.table.name.encode(), row._key.json, *((b"GROUP", row._group) if row._group else ())


def key_type(value: object) -> type:
    kind: type | None = next((it for it in KEY_TYPES if isinstance(value, it)), None)
    if kind is None:
        raise TypeError(f"a key or group cannot be of the type {type(value).__qualname__}")
    return kind


def convert(value: Any, kind: Any) -> Any:
    """Returns the same value in one of `KEY_TYPES`."""
    if isinstance(value, Enum):
        value = value.value
    if isinstance(value, str) and kind not in (str, bytes, bool):
        try:
            value = getattr(kind, "fromisoformat", kind)(value)
        except (ValueError, ArithmeticError) as error:
            raise_interruption(error)
            raise ValueError(f"{reprlib.repr(value)} is not a valid {kind.__name__}") from None
    if kind is int:
        return integer(value)
    if isinstance(value, bytearray | memoryview):
        value = bytes(value)
    given = key_type(value)
    if given is kind:
        return value
    if (given, kind) in ((int, str), (UUID, str), (int, Decimal)) or (kind is bool and value in (0, 1)):
        return kind(value)
    raise TypeError(f"expected {kind.__name__}, not {given.__name__}")


def _key(subject: str, value: object, kind: type) -> object:
    try:
        key = convert(value, kind)
        if isinstance(key, dt.datetime) and key.utcoffset() is None:
            raise ValueError("a datetime needs a time zone")
        if isinstance(key, Decimal) and not (key.is_finite() and abs(key.adjusted()) <= ZEROS_MAX):
            raise ValueError("the number is out of range")
    except (TypeError, ValueError) as error:
        raise named(subject, error) from None
    return key


def _shortest(key: object) -> object:
    """Not `Decimal.normalize`, which rounds."""
    if not isinstance(key, Decimal):
        return key
    if key != (whole := int(key)):
        return format(key, "f").rstrip("0")
    return whole if -(1 << 63) <= whole < 1 << 63 else str(whole)
