"""The hooks of msgspec for pydantic models, the dicts of `collections`, and the dates of frozen time.

pydantic is never imported here: a program that has a model has imported it.
"""

import functools
import inspect
import json
import logging
import sys
import typing
import weakref
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from types import GenericAlias
from typing import Any

import msgspec

from .._clock import real_class

_warned = weakref.WeakSet[type]()


def is_model(kind: Any) -> bool:
    base = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    return hasattr(base, "model_dump") and base in getattr(kind, "__mro__", ())


def has_model(annotation: Any) -> bool:
    return is_model(annotation) or any(map(has_model, typing.get_args(annotation)))


def has_validators(kind: Any) -> bool:
    """Includes other code that sets fields, such as the default of a field that is not stored."""
    return _calls_function(getattr(kind, "__pydantic_core_schema__", None))


def _calls_function(schema: Any) -> bool:
    if not isinstance(schema, dict):
        return isinstance(schema, list | tuple) and any(map(_calls_function, schema))
    marks = "function", "post_init", "custom_init", "serialization_exclude"
    parts = [it for name, it in schema.items() if name != "serialization"]
    return any(schema.get(it) for it in marks) or _calls_function(parts)


def warn_of_hidden_data(value: Any, decoded: Any) -> None:
    """For a model with a patch. Warns once if the patch has data that `model_dump` would not show."""
    kind: Any = type(value)
    if kind in _warned:
        return
    excluded, serialized = _hidden_fields(kind)
    names = [name for name, field in excluded if getattr(value, name, None) not in (None, field.default)]
    for name in *serialized, *getattr(kind, "__private_attributes__", ()):
        if getattr(value, name, None) not in (None, getattr(decoded, name, None)):
            names.append(name)
    if names:
        _warned.add(kind)
        logging.getLogger("scatterhoard").warning(
            "a cached %s is stored with data that its serialization hides (%s); to keep that out of the cache, "
            "cache a model without it, or the result of model_dump",
            kind.__qualname__,
            ", ".join(dict.fromkeys(names)),
        )


@functools.lru_cache(maxsize=1024)
def _hidden_fields(kind: Any) -> tuple[list[tuple[str, Any]], list[str]]:
    """Returns the excluded fields, and the names of those that a serializer or an inner exclusion may change."""
    fields = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
    excluded = [(name, it) for name, it in fields.items() if it.exclude]
    return excluded, list(fields) if _has_serializer(kind.__pydantic_core_schema__) else []


def _has_serializer(schema: Any) -> bool:
    if not isinstance(schema, dict):
        return isinstance(schema, list | tuple) and any(map(_has_serializer, schema))
    # Dataclasses of the standard library and typed dicts cause no warning of their own.
    is_excluded = schema.get("serialization_exclude") and schema.get("type") != "model-field"
    has_own = is_excluded or schema.get("serialization") or schema.get("serialization_exclude_if")
    return bool(has_own) or _has_serializer(list(schema.values()))


def declared_state(decoded: Any, restored: dict[str, Any]) -> dict[str, Any]:
    """Limits the restored internals of a model to those that the class of the reader allows."""
    extra, private = decoded.__pydantic_extra__, decoded.__pydantic_private__
    state: dict[str, Any] = {}
    if "__pydantic_extra__" in restored:
        if extra is not None and restored["__pydantic_extra__"] is not None:
            extra = restored["__pydantic_extra__"]
        state["__pydantic_extra__"] = extra
    if "__pydantic_private__" in restored:
        if private is not None:
            known = decoded.__private_attributes__.keys() | private.keys()
            private = private | {
                name: it for name, it in (restored["__pydantic_private__"] or {}).items() if name in known
            }
        state["__pydantic_private__"] = private
    if names := restored.get("__pydantic_fields_set__"):
        state["__pydantic_fields_set__"] = names & {*vars(decoded), *restored, *(extra or ())}
    return state


def to_plain(value: Any) -> Any:
    if (kind := real_class(type(value))) is not type(value):
        return kind.fromisoformat(value.isoformat())
    if not is_model(type(value)):
        raise TypeError(f"objects of type {type(value).__qualname__} are not supported")
    dump = functools.partial(value.model_dump, by_alias=not _name_options(), round_trip=True, warnings=False)
    try:
        return dump(mode="json")
    except UnicodeDecodeError:
        # Bytes that are no text. A patch restores them.
        return dump(mode="python")


def from_plain(kind: Any, plain: Any) -> Any:
    """msgspec checks the type of the result."""
    if is_model(kind):
        return _validate(kind.model_validate_json, plain)
    if real_class(kind) is not kind:
        return msgspec.convert(plain, real_class(kind))
    origin = typing.get_origin(kind) or kind
    if origin in (Counter, OrderedDict, defaultdict):
        as_dict = GenericAlias(dict, (*typing.get_args(kind), Any, Any)[:2])
        items = msgspec.convert(plain, as_dict, str_keys=True, dec_hook=from_plain)
        return defaultdict(None, items) if origin is defaultdict else origin(items)
    return plain


def validator(annotation: Any) -> Callable[[Any], Any]:
    """For unions of models, which msgspec rejects."""
    return functools.partial(_validate, sys.modules["pydantic"].TypeAdapter(annotation).validate_json)


def _validate(validate_json: Callable[..., Any], plain: Any) -> Any:
    """Strict models accept the text of a date only in JSON."""
    return validate_json(json.dumps(plain, default=msgspec.to_builtins), **_name_options())


@functools.cache
def _name_options() -> dict[str, bool]:
    """Names are better than aliases, which may differ between input and output. They need pydantic 2.11."""
    parameters = inspect.signature(sys.modules["pydantic"].BaseModel.model_validate_json).parameters
    return {"by_name": True, "by_alias": False} if "by_name" in parameters else {}
