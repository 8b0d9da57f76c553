"""The effect of an operation on a row, as the cluster computes it. It serves operations that no cluster has.

Values stay in the JSON of `HOARD.WRITE`, so that no number is rounded.
"""

import decimal
import json
from typing import NamedTuple, TypeAlias

import msgspec

from .._interruption import raise_interruption
from .._sql_values import Json, decode_value, encode_value, integer, split_object
from ..errors import Refused
from .operations import Write

Columns: TypeAlias = dict[str, bytes]

EXACT = decimal.Context(prec=decimal.MAX_PREC)


class Change(NamedTuple):
    """The parts of `Write.change`."""

    initial: bytes | None
    verb: str
    column: str | None
    operand: bytes


def change_of(write: Write) -> Change:
    words = list(write.change)
    initial, (verb, *rest) = (words[1], words[2:]) if words[0] == b"INIT" else (None, words)
    column = None if verb in (b"PUT", b"UPDATE", b"DELETE") else rest.pop(0).decode()
    return Change(initial, verb.decode(), column, b"".join(rest))


def apply(write: Write, columns: Columns | None) -> Columns | None:
    """None is a missing row."""
    initial, verb, column, operand = change_of(write)
    if columns is None and (initial or verb == "PUT"):
        columns = split_object(initial or b"{}")
    if columns is None or verb == "DELETE":
        return None
    if column is None:
        return columns | split_object(operand)
    try:
        compute = _counter if verb in ("ADD", "MUL", "SET") else _document
        return columns | {column: compute(verb, decode_value(columns.get(column, b"null")), operand)}
    except (TypeError, ValueError, ArithmeticError, msgspec.DecodeError) as error:
        raise_interruption(error)
        raise Refused(f"cannot apply {verb} to {column}: its value has another type, or exceeds 64 bits") from None


def _counter(verb: str, old: object, operand: bytes) -> bytes:
    if verb == "SET":
        return operand
    factor, amount = (int(operand), 0) if verb == "MUL" else (1, int(operand))
    if isinstance(old, str):
        return encode_value(EXACT.fma(EXACT.create_decimal(old), factor, amount)).json
    if isinstance(old, float):
        return encode_value(old * factor + amount).json
    return b"%d" % integer((0 if old is None else integer(old)) * factor + amount)


def _document(verb: str, old: Json | str | None, operand: bytes) -> bytes:
    text = "null" if old is None or verb == "CLEAR" else old.text if isinstance(old, Json) else old
    if verb in ("MERGE", "UNSET"):
        members = msgspec.json.decode(text, type=dict[str, msgspec.Raw] | None) or {}
        if verb == "MERGE":
            members |= msgspec.json.decode(operand, type=dict[str, msgspec.Raw])
        else:
            members.pop(operand.decode(), None)
        return b'{"$json":%b}' % msgspec.json.encode(members, order="sorted")
    elements = [bytes(it) for it in msgspec.json.decode(text, type=list[msgspec.Raw] | None) or []]
    if verb == "PUSH":
        elements.append(operand)
    elif verb == "REMOVE":
        elements = [it for it in elements if _comparable(it) != _comparable(operand)]
    return b"[%b]" % b",".join(elements)


def _comparable(document: bytes) -> object:
    """1, 1.0 and true are different."""
    return json.loads(document, parse_int=str.encode, parse_float=str.encode)
