"""Values of SQL columns as the JSON of `HOARD.WRITE`, and back.

The limits of the server are checked here too, because Django sends an operation only after its transaction.
"""

import datetime as dt
import itertools
import json
import math
import operator
import re
from collections.abc import Mapping
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from typing import Any, NamedTuple, Self
from uuid import UUID

import msgspec

from ._interruption import raise_interruption

NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}")
# The server allows 100 levels, of which the command or the column takes up to two.
DEPTH_MAX = 98
# The server counts up to this memory for a column or member, beside its name and value.
OVERHEAD_BYTES = 88
# A decimal with more zeros keeps its exponent: "1e999999999" would fill the memory.
ZEROS_MAX = 1000
EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
MICROSECOND = dt.timedelta(microseconds=1)


class Encoded(NamedTuple):
    json: bytes
    size_bytes: int
    """An upper bound for its size in a queue."""


class Json:
    """A JSON document as the value of a column. Dicts and lists are documents without it.

    Decimals, UUIDs, dates and times inside a document become texts.
    """

    def __init__(self, value: object) -> None:
        self.text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_plain)

    @classmethod
    def _of_text(cls, text: str) -> Self:
        document = cls.__new__(cls)
        document.text = text
        return document

    def __repr__(self) -> str:
        return f"Json({self.text})"


def encode_name(name: str) -> bytes:
    if not isinstance(name, str):
        raise TypeError(f"a name must be a str, not {type(name).__qualname__}")
    if not NAME.fullmatch(name):
        raise ValueError(f"the name {name!r} must have 1 to 63 ASCII letters, digits or '_', and no digit first")
    return name.encode()


def integer(value: Any) -> int:
    if isinstance(value, bool) or not hasattr(value, "__index__"):
        raise TypeError(f"expected an integer, not {type(value).__qualname__}")
    number = int(operator.index(value))
    if not -(1 << 63) <= number < 1 << 63:
        raise ValueError("the integer exceeds 64 bits")
    return number


def encode_document(value: object) -> Encoded:
    text = (value if isinstance(value, Json) else Json(value)).text
    if text.count("[") + text.count("{") > DEPTH_MAX:
        brackets = re.findall(r'"(?:[^"\\]|\\.)*+"|([][{}])', text)
        if max(itertools.accumulate(1 if it in "[{" else -1 for it in brackets if it), default=0) > DEPTH_MAX:
            raise ValueError(f"a document has at most {DEPTH_MAX} levels")
    encoded = text.encode()
    return Encoded(encoded, len(encoded))


def encode_value(value: object) -> Encoded:
    match value:
        case Enum():
            return encode_value(value.value)
        case str():
            return Encoded(json.dumps(value, ensure_ascii=False).encode(), len(value.encode()))
        case float() if not math.isfinite(value):
            raise ValueError(f"{value} is not a finite number")
        case None | int() | float():
            return Encoded(text := json.dumps(value).encode(), len(text))
        case bytes() | bytearray() | memoryview():
            return Encoded(b'{"$bytes":"%b"}' % (digits := value.hex().encode()), len(digits) // 2)
        case dt.datetime() if value.utcoffset() is not None:
            return Encoded(b'{"$micros":%d}' % ((value - EPOCH) // MICROSECOND), 8)
        case dt.datetime():
            # As sqlite3, Django and SQLAlchemy write it.
            return encode_value(value.isoformat(" "))
        case Json() | Mapping() | list() | tuple():
            document = encode_document(value)
            return Encoded(b'{"$json":%b}' % document.json, document.size_bytes)
    return encode_value(_plain(value))


def encode_columns(columns: Mapping[str, object], overhead_bytes: int = OVERHEAD_BYTES) -> Encoded:
    members, size_bytes = [], 0
    for name, value in mapping(columns).items():
        try:
            encoded = encode_value(value)
        except (TypeError, ValueError) as error:
            raise named(f"column {name}", error) from None
        members.append(b'"%b":%b' % (encode_name(name), encoded.json))
        size_bytes += len(name) + encoded.size_bytes + overhead_bytes
    return Encoded(b"{%b}" % b",".join(members), size_bytes)


def mapping(values: object) -> Mapping[str, Any]:
    if not isinstance(values, Mapping):
        raise TypeError(f"expected a dict of names and values, not {type(values).__qualname__}")
    return values


def named(subject: str, error: Exception) -> Exception:
    """Returns the error of a conversion, with its subject."""
    raise_interruption(error)
    return (TypeError if isinstance(error, TypeError) else ValueError)(f"{subject}: {error}")


def split_object(data: bytes) -> dict[str, bytes]:
    return {name: bytes(it) for name, it in msgspec.json.decode(data, type=dict[str, msgspec.Raw]).items()}


def decode_value(data: bytes) -> Any:
    """Returns a document as `Json`."""
    if not data.startswith((b"{", b"[")):
        return json.loads(data)
    match list(split_object(data).items()) if data.startswith(b"{") else []:
        case [("$bytes", digits)]:
            return bytes.fromhex(json.loads(digits))
        case [("$micros", micros)]:
            return EPOCH + int(micros) * MICROSECOND
        case [("$json", document)]:
            data = document
    return Json._of_text(data.decode())


def _plain(value: object) -> object:
    """Converts the types that JSON lacks."""
    match value:
        case Enum():
            return value.value
        case Decimal():
            if not value.is_finite():
                raise ValueError(f"{value} is not a finite number")
            return format(value, "f") if abs(value.adjusted()) <= ZEROS_MAX else str(value)
        case dt.date() | dt.time():
            return value.isoformat()
        case dt.timedelta():
            return f"{value.days} days +{dt.timedelta(0, value.seconds, value.microseconds)}"
        case UUID() | IPv4Address() | IPv6Address() | IPv4Network() | IPv6Network():
            return str(value)
        case Mapping():
            return dict(value)
        case Json():
            return json.loads(value.text)
    if hasattr(value, "__index__"):
        return operator.index(value)
    raise TypeError(f"cannot write a value of the type {type(value).__qualname__} here")
