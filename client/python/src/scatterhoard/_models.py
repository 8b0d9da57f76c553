"""The hooks of msgspec for pydantic models, the dicts of `collections`, and the dates of frozen time.

pydantic is never imported here: a program that has a model has imported it.
"""

import functools
import inspect
import json
import sys
import typing
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable
from types import GenericAlias
from typing import Any

import msgspec

from ._clock import real_class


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
