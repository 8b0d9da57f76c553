"""Patches: the difference between a value and the result of decoding it.

MessagePack and JSON lose time zones and some types, and decoding runs `__post_init__` and validators again. The writer
decodes its value and stores the difference, which each reader applies. Only tuples that became lists are no difference.

A patch is a list of plain data that starts with its kind. It imports nothing, and calls only the constructors in this
module, and those of enums and UUIDs.
"""

import copy
import dataclasses
import datetime as dates
import functools
import sys
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from decimal import Decimal
from enum import Enum
from pathlib import Path
from types import MemberDescriptorType
from typing import Any, NamedTuple, TypeAlias
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from ._clock import real_class
from ._models import is_model

Patch: TypeAlias = list[Any]

DATE, DATETIME = real_class(dates.date), real_class(dates.datetime)
# In place of a part that the decoded value lacks.
MISSING = object()


class Altered(Exception):
    """No patch can restore the value."""


class Leaf(NamedTuple):
    describe: Callable[[Any], Any]
    create: Callable[[Any], Any]


def _describe_moment(moment: Any) -> list[Any]:
    """The zones of other libraries become their offset, if arithmetic would not change that."""
    tzinfo, offset = moment.tzinfo, moment.utcoffset()
    zone: object = None
    if isinstance(tzinfo, ZoneInfo) and tzinfo.key:
        zone = tzinfo.key
    elif tzinfo is not None:
        months = range(1, 13) if type(tzinfo) is not dates.timezone and hasattr(moment, "month") else ()
        if offset is None or any(moment.replace(month=it, day=1).utcoffset() != offset for it in months):
            raise Altered(f"its time zone of type {type(tzinfo).__qualname__} would be lost; use zoneinfo")
        name = moment.tzname()
        zone = [offset.total_seconds(), *([] if name in (None, dates.timezone(offset).tzname(None)) else [name])]
    return [moment.replace(tzinfo=None).isoformat(), moment.fold, zone]


def _create_moment(kind: Any, description: list[Any]) -> Any:
    text, fold, zone = description
    if zone is not None:
        zone = ZoneInfo(zone) if isinstance(zone, str) else dates.timezone(dates.timedelta(seconds=zone[0]), *zone[1:])
    return kind.fromisoformat(text).replace(tzinfo=zone, fold=fold)


# Equal values of one of these types cannot be told apart.
SIMPLE = frozenset({type(None), bool, int, str, bytes, UUID, DATE})
LEAVES: dict[type, Leaf] = {
    type(None): Leaf(lambda _: None, lambda _: None),
    bool: Leaf(bool, bool),
    int: Leaf(str, int),
    float: Leaf(float.hex, float.fromhex),
    str: Leaf(str, str),
    bytes: Leaf(bytes.hex, bytes.fromhex),
    bytearray: Leaf(bytearray.hex, bytearray.fromhex),
    Decimal: Leaf(str, Decimal),
    UUID: Leaf(str, UUID),
    type(Path()): Leaf(str, Path),
    DATE: Leaf(str, DATE.fromisoformat),
    DATETIME: Leaf(_describe_moment, functools.partial(_create_moment, DATETIME)),
    dates.time: Leaf(_describe_moment, functools.partial(_create_moment, dates.time)),
    dates.timedelta: Leaf(lambda it: [it.days, it.seconds, it.microseconds], lambda it: dates.timedelta(*it)),
}
COLLECTIONS = frozenset({list, tuple, set, frozenset, dict, Counter, OrderedDict, defaultdict})
TYPES: dict[str, Any] = {kind.__name__: kind for kind in (*LEAVES, *COLLECTIONS)}


def difference(value: Any, decoded: Any) -> Patch | None:
    """Returns None if there is none. Raises `Altered`."""
    kind = type(value)
    is_same_kind = kind is type(decoded)
    if value is decoded or (is_same_kind and kind in SIMPLE and value == decoded):
        return None
    if kind in COLLECTIONS:
        return _collection_difference(value, decoded)
    kind = kind if is_same_kind else real_class(kind)
    if leaf := LEAVES.get(kind):
        description = leaf.describe(value)
        is_same = kind is type(decoded) and description == leaf.describe(decoded)
        return None if is_same and not _has_foreign_zone(value, decoded) else [kind.__name__, description]
    if is_same_kind and _is_record(kind):
        return _field_difference(_fields(value), _fields(decoded))
    if is_same_kind and value == decoded and repr(value) == repr(decoded):
        return None
    if isinstance(value, Enum | UUID) and _find_class(kind.__module__, kind.__qualname__) is kind:
        argument = value.value if isinstance(value, Enum) else str(value)
        return ["instance", kind.__module__, kind.__qualname__, difference(argument, MISSING)]
    result = "changed" if is_same_kind else "lost" if decoded is MISSING else f"read as {type(decoded).__qualname__}"
    raise Altered(f"a {kind.__qualname__} would be {result}; convert it to plain data")


def apply(patch: Patch, decoded: Any) -> Any:
    """Raises any error if the patch does not fit."""
    match patch:
        case ["fields", patches]:
            fields = _fields(decoded)
            return _with_fields(decoded, {name: apply(it, fields.get(name, MISSING)) for name, it in patches.items()})
        case ["instance", module, name, argument]:
            return _find_class(module, name)(apply(argument, MISSING))
        case [name, description]:
            return LEAVES[TYPES[name]].create(description)
    name, factory, count, patches = patch
    kind, parts = TYPES[name], _counterparts(decoded, count) or [MISSING] * len(patches)
    if kind not in COLLECTIONS or len(parts) != count:
        raise ValueError("the value has another shape")
    for index, part in patches.items():
        parts[index] = apply(part, parts[index])
    if not issubclass(kind, dict):
        return kind(parts)
    items = dict(zip(parts[::2], parts[1::2], strict=True))
    return defaultdict(factory and TYPES[factory], items) if kind is defaultdict else kind(items)


def _has_foreign_zone(value: Any, decoded: Any) -> bool:
    return type(getattr(value, "tzinfo", None)) is dates.timezone and type(decoded.tzinfo) is not dates.timezone


def _collection_difference(value: Any, decoded: Any) -> Patch | None:
    kind = type(decoded) if type(value) is tuple and type(decoded) is list else type(value)
    factory = value.default_factory if kind is defaultdict else None
    is_like = kind is type(decoded) and len(value) == len(decoded)
    if is_like and kind is dict and list(value) == list(decoded) and {*map(type, value), *map(type, decoded)} == {str}:
        # By name, so that it also fits a reader that has a class for the dict.
        return _field_difference(value, decoded)
    if is_like and kind in (set, frozenset):
        equals = {it: it for it in decoded}
        if not any(difference(it, equals.get(it, MISSING)) for it in value):
            return None
    if factory is not None and factory not in TYPES.values():
        raise Altered("a defaultdict would lose its factory; convert it to a dict")
    parts = _parts(value)
    others = _counterparts(decoded, len(parts)) or [MISSING] * len(parts)
    patches = {index: it for index, it in enumerate(map(difference, parts, others)) if it}
    if is_like and not patches and factory is getattr(decoded, "default_factory", None):
        return None
    return [kind.__name__, factory and factory.__name__, len(parts), patches]


def _parts(collection: Any) -> list[Any]:
    return [part for item in collection.items() for part in item] if isinstance(collection, dict) else list(collection)


def _counterparts(decoded: Any, count: int) -> list[Any] | None:
    """A set has none, because each process orders it differently."""
    return parts if isinstance(decoded, list | tuple | dict) and len(parts := _parts(decoded)) == count else None


def _field_difference(fields: dict[str, Any], decoded: dict[str, Any]) -> Patch | None:
    if not decoded.keys() <= fields.keys():
        raise Altered(f"decoding would add the attribute {min(decoded.keys() - fields.keys())}; set it")
    patches = {name: it for name, part in fields.items() if (it := difference(part, decoded.get(name, MISSING)))}
    return ["fields", patches] if patches else None


def _is_record(kind: type) -> bool:
    marks = "_fields", "__struct_fields__", "__attrs_attrs__"
    return dataclasses.is_dataclass(kind) or is_model(kind) or any(hasattr(kind, it) for it in marks)


@functools.lru_cache
def _slots(kind: type) -> list[str]:
    return [name for base in kind.__mro__ for name, it in vars(base).items() if type(it) is MemberDescriptorType]


def _fields(record: Any) -> dict[str, Any]:
    """Includes the attributes that were set later."""
    kind: type = type(record)
    if isinstance(record, dict):
        return record
    if not _is_record(kind):
        raise ValueError("the value has another shape")
    names = getattr(record, "_fields", ()) if isinstance(record, tuple) else _slots(kind)
    fields = {name: it for name in names if (it := getattr(record, name, MISSING)) is not MISSING}
    if dataclasses.is_dataclass(kind):
        # The default of a field with `init=False` is only in the class.
        fields |= {it.name: getattr(record, it.name) for it in dataclasses.fields(kind) if hasattr(record, it.name)}
    fields |= getattr(record, "__dict__", {})
    # The parameters of a generic class, and a hash that differs between processes.
    return {name: it for name, it in fields.items() if name not in ("__orig_class__", "_attrs_cached_hash")}


def _with_fields(record: Any, fields: dict[str, Any]) -> Any:
    if isinstance(record, dict):
        return record | fields
    if isinstance(record, tuple):
        return tuple.__new__(type(record), (_fields(record) | fields).values())
    # It may be the shared default of a field.
    record = copy.copy(record)
    for name, part in fields.items():
        if name in getattr(record, "__struct_fields__", ()):
            msgspec.structs.force_setattr(record, name, part)
        else:
            object.__setattr__(record, name, part)
    return record


def _find_class(module: str, name: str) -> Any:
    """Returns None unless it is an enum or a UUID of a module that is imported."""
    found = sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found if isinstance(found, type) and issubclass(found, Enum | UUID) else None
