"""Patches: the difference between a value and the result of decoding it.

MessagePack and JSON lose time zones and some types, and decoding runs `__post_init__` and validators again. The writer
decodes its value and stores the difference, which each reader applies.

Such code may have another result in each process and at each time. So the patch of a record that has any is *whole*:
it has all the data, and takes only classes from the decoded value.

A patch is a list of plain data that starts with its kind. It imports nothing, and calls only the constructors in this
module, and those of enums and UUIDs.
"""

import copy
import dataclasses
import datetime as dates
import functools
import hashlib
import logging
import re
import sys
from array import array
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Iterable
from decimal import Decimal
from enum import Enum, auto
from itertools import chain, compress, repeat
from operator import attrgetter, is_
from pathlib import Path
from types import MemberDescriptorType
from typing import Any, NamedTuple, TypeAlias
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from .._clock import real_class
from .models import declared_state, has_validators, is_model, warn_of_hidden_data

Patch: TypeAlias = list[Any]

DATE, DATETIME = real_class(dates.date), real_class(dates.datetime)
# In place of a part that the decoded value lacks.
MISSING = object()
# In place of None at the end of the patch of a field, where a reader must know if the writer has decoded None, or no
# such attribute. Release 0.1.3 reads both as None.
DECODED_NONE, NOT_DECODED = "", False


class Altered(Exception):
    """No patch can restore the value."""


class Mode(Enum):
    COMPARE = auto()
    PARTIAL = auto()
    """Like `COMPARE`, but whole for records whose decoding runs code."""
    WHOLE = auto()


class Body:
    """The encoded value that a patch belongs to."""

    def __init__(self, data: bytes, decode: Callable[[bytes], Any]) -> None:
        self._data = data
        self._decode = decode
        self._names: set[object] | None = None

    def has_field(self, name: str) -> bool:
        """Returns true if any of its records has this field."""
        if self._names is None:
            self._names, parts = set(), [self._decode(self._data)]
            for part in parts:
                if isinstance(part, dict):
                    self._names.update(part)
                    parts += part.values()
                elif isinstance(part, list):
                    parts += part
        return name in self._names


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


def difference(value: Any, decoded: Any, mode: Mode = Mode.COMPARE) -> Patch | None:
    """Returns None if there is none. Raises `Altered`."""
    kind: type = type(value)
    is_same_kind, is_whole = kind is type(decoded), mode is Mode.WHOLE
    if not is_whole and (value is decoded or (is_same_kind and kind in SIMPLE and value == decoded)):
        return None
    if kind in COLLECTIONS:
        return _collection_difference(value, decoded, mode)
    kind = kind if is_same_kind and not is_whole else real_class(kind)
    if leaf := LEAVES.get(kind):
        description = leaf.describe(value)
        is_like = not is_whole and kind is type(decoded) and not _has_foreign_zone(value, decoded)
        if is_like and description == leaf.describe(decoded):
            return None
        return [kind.__name__, description, _type_name(decoded)]
    if is_same_kind and value is not decoded and _is_record(kind):
        if mode is Mode.PARTIAL and _runs_code(kind):
            return ["record", _field_patches(value, decoded, Mode.WHOLE)]
        patches = _field_patches(value, decoded, mode)
        return ["fields", patches, _type_name(decoded)] if is_whole else ["fields", patches] if patches else None
    if is_whole and is_same_kind and isinstance(value, Enum) and value.name in type(value).__members__:
        return ["member", value.name, _type_name(decoded)]
    if value is decoded or (is_same_kind and value == decoded and repr(value) == repr(decoded)):
        return ["same", _digest(value)] if is_whole else None
    if isinstance(value, Enum | UUID) and _find_class(kind.__module__, kind.__qualname__) is kind:
        argument = value.value if isinstance(value, Enum) else str(value)
        return ["instance", kind.__module__, kind.__qualname__, difference(argument, MISSING), _type_name(decoded)]
    result = "changed" if is_same_kind else "lost" if decoded is MISSING else f"read as {type(decoded).__qualname__}"
    raise Altered(f"a {kind.__qualname__} would be {result}; convert it to plain data")


def need_no_patch(values: list[Any], decoded: list[Any]) -> bool:
    """Returns true only if `difference` would find none in any pair; false if it must decide.

    It compares the same field of all rows at once, so that the loops over rows run in C.
    """
    if all(map(is_, values, decoded)):
        return True
    kinds: set[type] = set(map(type, values))
    if len(kinds) > 1:
        for kind in kinds:
            has_kind = list(map(is_, map(type, values), repeat(kind)))
            if not need_no_patch(list(compress(values, has_kind)), list(compress(decoded, has_kind))):
                return False
        return True
    (kind,) = kinds
    if set(map(type, decoded)) != kinds:
        return False
    if kind in (list, tuple, dict):
        return _parts_need_no_patch(kind, values, decoded)
    if kind in LEAVES:
        return _are_same_leaves(kind, values, decoded)
    if kind in (set, frozenset):
        return set(map(type, chain(*values, *decoded))) in (set(), {str}, {int}) and values == decoded
    if not _is_record(kind) or _runs_code(kind) or isinstance(values[0], dict):
        return False
    # A field that is also in the class may be a descriptor.
    described = [name for name in getattr(kind, "__dataclass_fields__", ()) if hasattr(kind, name)]
    for name in {"__dict__", *described, *_slots(kind)}:
        if not need_no_patch(*(list(map(getattr, it, repeat(name), repeat(MISSING))) for it in (values, decoded))):
            return False
    return True


def _parts_need_no_patch(kind: type, values: list[Any], decoded: list[Any]) -> bool:
    lengths = list(map(len, values))
    if lengths != list(map(len, decoded)):
        return False
    parts, others = _joined(values), _joined(decoded)
    if kind is dict:
        if not need_no_patch(parts, others):
            return False
        parts, others = _joined(map(dict.values, values)), _joined(map(dict.values, decoded))
    # The columns of a table mostly have one type each.
    width = lengths[0] if lengths[0] < len(lengths) == lengths.count(lengths[0]) else 1
    return all(map(need_no_patch, *([it[column::width] for column in range(width)] for it in (parts, others))))


def _joined(collections: Iterable[Any]) -> list[Any]:
    return list(chain.from_iterable(collections))


def _are_same_leaves(kind: type, values: list[Any], decoded: list[Any]) -> bool:
    if kind in SIMPLE:
        return values == decoded
    if kind is float:
        return array("d", values).tobytes() == array("d", decoded).tobytes()
    if kind in (DATETIME, dates.time):
        ignored_by_equality = attrgetter("tzinfo"), attrgetter("fold")
        return values == decoded and all(all(map(is_, map(it, values), map(it, decoded))) for it in ignored_by_equality)
    return list(map(LEAVES[kind].describe, values)) == list(map(LEAVES[kind].describe, decoded))


def apply(patch: Patch, decoded: Any, body: Body, is_whole: bool = False) -> Any:
    """Raises any error if the patch does not fit."""
    kind: type = type(decoded)
    match patch:
        case ["record", patches]:
            return decoded if kind is dict else _apply_fields(patches, decoded, body, is_whole=True)
        case ["fields", patches]:
            return decoded if _runs_code(kind) else _apply_fields(patches, decoded, body, is_whole=False)
        case ["same", digest]:
            if digest != _digest(decoded):
                raise ValueError(f"decoding has changed a {kind.__qualname__}")
            return decoded
        case [name, "of tuples"]:
            return TYPES[name]([tuple(it) if type(it) is list else it for it in decoded]) if kind is list else decoded
    # The other patches end with the type that the writer has decoded. The reader may have declared another one.
    expected = patch[-1]
    if expected and expected != kind.__name__ and _type_name(decoded) not in (expected, None):
        if is_whole:
            raise ValueError(f"a {expected} is read as {kind.__qualname__}")
        return decoded
    match patch:
        case ["fields", patches, _]:
            return _apply_fields(patches, decoded, body, is_whole=True)
        case ["member", name, _]:
            return type(decoded).__members__[name]
        case ["instance", module, name, argument, _]:
            return _create_instance(module, name, apply(argument, MISSING, body), decoded)
        case [name, description, _]:
            return LEAVES[TYPES[name]].create(description)
    return _apply_parts(patch, decoded, body, is_whole)


def _type_name(decoded: Any) -> str | None:
    return None if decoded is None or decoded is MISSING else real_class(type(decoded)).__name__


def _digest(value: Any) -> bytes:
    """For an object that no patch can create. Addresses differ between processes."""
    return hashlib.sha256(re.sub(r" at 0x\w+", "", ascii(value)).encode()).digest()[:12]


def _create_instance(module: str, name: str, argument: Any, decoded: Any) -> Any:
    if (kind := _find_class(module, name)) is not None:
        return kind(argument)
    _warn_of_missing_class(module, name)
    if argument != (str(decoded) if isinstance(decoded, UUID) else decoded):
        raise ValueError(f"{module}.{name} is not imported")
    return decoded


@functools.lru_cache
def _warn_of_missing_class(module: str, name: str) -> None:
    message = "a cached %s is read as plain data or as a miss; import %s before the read"
    logging.getLogger("scatterhoard").warning(message, name, module)


def _apply_fields(patches: dict[str, Patch], decoded: Any, body: Body, is_whole: bool) -> Any:
    fields = _fields(decoded)
    if not patches.keys() <= fields.keys() and not isinstance(decoded, dict):
        removed = {
            name for name in patches.keys() - fields.keys() if _is_removed(name, patches, decoded, body, is_whole)
        }
        patches = {name: it for name, it in patches.items() if name not in removed}
    restored = {name: apply(it, fields.get(name, MISSING), body, is_whole) for name, it in patches.items()}
    if "__pydantic_fields_set__" in fields and not isinstance(decoded, dict):
        restored |= declared_state(decoded, restored)
    return _with_fields(decoded, restored)


def _is_removed(name: str, patches: dict[str, Patch], decoded: Any, body: Body, is_whole: bool) -> bool:
    """Distinguishes a field that only the class of the writer has from an attribute that was set later."""
    patch, kind = patches[name], type(decoded)
    if patch[-1] is NOT_DECODED or isinstance(getattr(kind, name, None), functools.cached_property):
        return False
    # Only a whole patch repeats a None that was decoded.
    may_be_field = patch[-1] is not None or (is_whole and patch[0] == "NoneType")
    if is_model(kind):
        assigned = patches.get("__pydantic_fields_set__")
        may_be_field = may_be_field or (
            assigned is not None and name in apply(assigned, decoded.model_fields_set, body)
        )
        may_be_field &= not name.startswith("_")
    else:
        may_be_field = may_be_field and body.has_field(name)
    if may_be_field and patch[-1] is None:
        raise ValueError(f"release 0.1.3 has not recorded if {name} is a field")
    return may_be_field


def _apply_parts(patch: Patch, decoded: Any, body: Body, is_whole: bool) -> Any:
    name, factory, count, patches, _ = patch
    is_whole |= isinstance(decoded, set | frozenset)
    kind, parts = TYPES[name], _counterparts(decoded, count) or [MISSING] * len(patches)
    if kind not in COLLECTIONS or len(parts) != count:
        raise ValueError("the value has another shape")
    for index, part in patches.items():
        parts[index] = apply(part, parts[index], body, is_whole)
    if not issubclass(kind, dict):
        return kind(parts)
    items = dict(zip(parts[::2], parts[1::2], strict=True))
    return defaultdict(factory and TYPES[factory], items) if kind is defaultdict else kind(items)


def _has_foreign_zone(value: Any, decoded: Any) -> bool:
    zone = getattr(value, "tzinfo", None)
    is_restorable = type(zone) is dates.timezone or (type(zone) is ZoneInfo and bool(zone.key))
    return is_restorable and type(decoded.tzinfo) is not type(zone)


def are_rows(value: Any, decoded: Any) -> bool:
    """Returns true for a sequence of tuples that have only become lists. A patch for each would be large and slow."""
    if not (type(value) in (list, tuple) and type(decoded) is list and len(value) == len(decoded)):
        return False
    is_table = set(map(type, value)) == {tuple} and set(map(type, decoded)) == {list}
    return is_table and need_no_patch(list(value), list(map(tuple, decoded)))


def _collection_difference(value: Any, decoded: Any, mode: Mode) -> Patch | None:
    kind = type(value)
    if mode is not Mode.WHOLE and are_rows(value, decoded):
        return [kind.__name__, "of tuples"]
    factory = value.default_factory if kind is defaultdict else None
    is_like = mode is not Mode.WHOLE and kind is type(decoded) and len(value) == len(decoded)
    if is_like and kind is dict and list(value) == list(decoded) and {*map(type, value), *map(type, decoded)} == {str}:
        # By name, so that it also fits a reader that has a class for the dict.
        return ["fields", fields] if (fields := _field_patches(value, decoded, mode)) else None
    if is_like and kind in (set, frozenset):
        equals = {it: it for it in decoded}
        if not any(difference(it, equals[it], mode) if it in equals else True for it in value):
            return None
    if factory is not None and factory not in TYPES.values():
        raise Altered("a defaultdict would lose its factory; convert it to a dict")
    if mode is Mode.PARTIAL and isinstance(decoded, set | frozenset):
        # Its order may differ between processes.
        mode = Mode.WHOLE
    parts = _parts(value)
    others = _counterparts(decoded, len(parts)) or [MISSING] * len(parts)
    patches = {index: it for index, it in enumerate(map(difference, parts, others, [mode] * len(parts))) if it}
    if is_like and not patches and factory is getattr(decoded, "default_factory", None):
        return None
    return [kind.__name__, factory and factory.__name__, len(parts), patches, _type_name(decoded)]


def _parts(collection: Any) -> list[Any]:
    if isinstance(collection, set | frozenset):
        return sorted(collection, key=repr)
    return [part for item in collection.items() for part in item] if isinstance(collection, dict) else list(collection)


def _counterparts(decoded: Any, count: int) -> list[Any] | None:
    is_collection = isinstance(decoded, list | tuple | dict | set | frozenset)
    return parts if is_collection and len(parts := _parts(decoded)) == count else None


def _field_patches(value: Any, decoded: Any, mode: Mode) -> dict[str, Patch]:
    fields, others = _fields(value), _fields(decoded)
    if not others.keys() <= fields.keys():
        raise Altered(f"decoding would add the attribute {min(others.keys() - fields.keys())}; set it")
    patches = {name: it for name, part in fields.items() if (it := difference(part, others.get(name, MISSING), mode))}
    for name, patch in () if isinstance(value, dict) else patches.items():
        if patch[-1] is None and not name.startswith("__") and (patch[0] == "NoneType" or is_model(type(value))):
            patch[-1] = DECODED_NONE if name in others else NOT_DECODED
    if patches and mode is not Mode.COMPARE and hasattr(type(value), "__pydantic_core_schema__"):
        warn_of_hidden_data(value, decoded)
    return patches


@functools.lru_cache(maxsize=1024)
def _runs_code(kind: type) -> bool:
    return hasattr(kind, "__post_init__") or hasattr(kind, "__attrs_post_init__") or has_validators(kind)


@functools.lru_cache(maxsize=1024)
def _is_record(kind: type) -> bool:
    marks = "_fields", "__struct_fields__", "__attrs_attrs__"
    return dataclasses.is_dataclass(kind) or is_model(kind) or any(hasattr(kind, it) for it in marks)


@functools.lru_cache
def _slots(kind: type) -> list[str]:
    if issubclass(kind, tuple):
        return list(getattr(kind, "_fields", ()))
    return [name for base in kind.__mro__ for name, it in vars(base).items() if type(it) is MemberDescriptorType]


def _fields(record: Any) -> dict[str, Any]:
    """Includes the attributes that were set later."""
    kind: type = type(record)
    if isinstance(record, dict):
        return record
    if not _is_record(kind):
        raise ValueError("the value has another shape")
    fields = {name: it for name in _slots(kind) if (it := getattr(record, name, MISSING)) is not MISSING}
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
