"""Keys for the calls of decorated functions.

A key is the name of the function, and then its arguments in the order of the parameters, with defaults. The text of an
argument is the same in all processes, and differs between types: 1, "1" and True are three keys.

The items of dicts are sorted, so that `invalidate` takes any order. A function can tell orders apart, though. So if a
dict of a call has several items, its entry records their *order*, and is a miss for any other. That includes the sorted
order, because entries of 0.1.5 record none.
"""

import dataclasses
import functools
import inspect
import sys
import typing
from bisect import bisect_left
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from types import FunctionType, MemberDescriptorType, ModuleType, SimpleNamespace
from typing import Any, Concatenate, ParamSpec, Protocol, Self, TypeAlias, TypeVar, overload
from uuid import UUID

from ._clock import real_class
from ._keys import encode_key, escape
from ._values.models import is_model

if sys.version_info >= (3, 14):
    from annotationlib import Format

    # Annotations may have names that are defined later, or only for type checkers.
    signature_of = functools.partial(inspect.signature, annotation_format=Format.FORWARDREF)
else:
    signature_of = inspect.signature

P = ParamSpec("P")
Q = ParamSpec("Q")
S = TypeVar("S")
R_co = TypeVar("R_co", covariant=True)
I_co = TypeVar("I_co", covariant=True)

# For each dict of a call, the permutation that sorts it, or None if it has only one order.
Order: TypeAlias = list[tuple[int, ...] | None]
# For the identity of any length, which costs a near hit less.
SORTED = (0,)

# These have no data of the program: the parameters of a generic class, and the state of pydantic and SQLAlchemy.
BOOKKEEPING = "__orig_class__", "__pydantic_", "_sa_instance_state"

# A `datetime` is also a `date`.
MOMENTS = real_class(datetime), real_class(date), time

# The script that has sent cached functions to this process. Its classes claim the module `__main__` here too.
_sending_script: str | None = None


class CachedMethod(Protocol[P, R_co, I_co]):
    """A cached function that is bound to an object."""

    __name__: str
    __qualname__: str

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co: ...

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> I_co:
        """Removes the result for this object and these arguments."""

    def stop_refreshing(self, *args: Any, **kwargs: Any) -> None:
        """If the key depends on the object, the arguments begin with it."""


class CachedFunction(Protocol[P, R_co, I_co]):
    """A function whose results are cached."""

    __name__: str

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co: ...

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> I_co:
        """Removes the result for these arguments, like `Cache.delete`. Through a class, they include `self`."""

    def stop_refreshing(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Ends the periodic refreshes for these arguments in this process, until the next call. A running one is
        still stored."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> Self: ...

    @overload
    def __get__(
        self: "CachedFunction[Concatenate[S, Q], R_co, I_co]", instance: S, owner: type, /
    ) -> CachedMethod[Q, R_co, I_co]: ...


class FunctionKeys:
    def __init__(self, prefix: bytes, function: Callable[..., Any], key: Callable[..., object] | None) -> None:
        self._prefix = prefix
        # Without annotations, which pickle may reject.
        self._signature = inspect.Signature(
            [it.replace(annotation=it.empty) for it in signature_of(function).parameters.values()],
            __validate_parameters__=False,
        )
        self._key = key
        parameters = self._signature.parameters.values()
        is_plain = all(it.kind in (it.POSITIONAL_ONLY, it.POSITIONAL_OR_KEYWORD) for it in parameters)
        # Binding takes longer than a near hit, so the usual calls avoid it.
        self._names = tuple(self._signature.parameters) if is_plain else None
        self._positional = [it for it in parameters if it.kind is it.POSITIONAL_ONLY]
        self._keywords = {it.name for it in parameters if it.kind is it.POSITIONAL_OR_KEYWORD}
        self._defaults = {it.name: it.default for it in parameters if it.default is not it.empty}

    @property
    def has_key_function(self) -> bool:
        return self._key is not None

    def __getstate__(self) -> tuple[dict[str, Any], str]:
        return vars(self), _sending_script or _script_name("__main__")

    def __setstate__(self, state: tuple[dict[str, Any], str]) -> None:
        global _sending_script
        attributes, _sending_script = state
        vars(self).update(attributes)

    def name(self, args: tuple[Any, ...], kwargs: dict[str, Any], order: Order | None = None) -> bytes:
        """Appends to `order`."""
        if self._key:
            text = describe(self.apply(self._key, args, kwargs), order)
        else:
            if kwargs or self._names is None or len(args) != len(self._names):
                args = self._arguments(args, kwargs)
            text = describe(args[0], order) if len(args) == 1 else ":".join(_describe_each(args, order))
        return self._prefix + text.encode("utf-8", "surrogatepass")

    def accepts(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        try:
            self._bind(args, kwargs)
        except TypeError:
            return False
        return True

    def apply(self, other: Callable[..., S], args: tuple[Any, ...], kwargs: dict[str, Any]) -> S:
        """Calls another function with the same arguments: with defaults, and by position where possible."""
        bound = self._bind(args, kwargs)
        return other(*bound.args, **bound.kwargs)

    def _bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> inspect.BoundArguments:
        # `bind` rejects a keyword for `**kwargs` that has the name of an omitted positional-only parameter.
        omitted = self._positional[len(args) :]
        if omitted and omitted[0].default is not inspect.Parameter.empty:
            args = (*args, *[it.default for it in omitted])
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return bound

    def _arguments(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, ...]:
        if self._names is not None and len(args) <= len(self._names):
            rest = self._names[len(args) :]
            if all([name in rest and name in self._keywords for name in kwargs]):
                given = self._defaults | kwargs
                if all([name in given for name in rest]):
                    return (*args, *[given[name] for name in rest])
        bound = self._bind(args, kwargs)
        return tuple(bound.arguments.values())


class FunctionNames:
    """The functions of one cache. Rejects two with the same name."""

    def __init__(self) -> None:
        self._functions: dict[str, Callable[..., Any]] = {}

    def register(self, function: Callable[..., Any], name: str | None) -> bytes:
        """Returns the start of the function's keys."""
        name = name or _name_of(function)
        if not _is_same(self._functions.setdefault(name, function), function):
            raise ValueError(f"this cache has another function named {name}; give each its own `name=`")
        return escape(encode_key(name)) + b":"


def _name_of(function: Callable[..., Any]) -> str:
    name: str = getattr(function, "__qualname__", "<lambda>")
    if "<lambda>" in name:
        raise ValueError(f"{function!r} has no name for its keys; pass `name=`")
    # The `__self__` of a built-in function is its module.
    if not isinstance(getattr(function, "__self__", None), ModuleType | None):
        raise ValueError(f"{name} is bound to an object, which its keys would not name; pass `name=`")
    return f"{_module_of(function)}.{name}"


def _module_of(definition: Any) -> str:
    """Names a script as its importers do. Otherwise all scripts would share keys, but not with their own workers."""
    name: str = definition.__module__
    if name not in ("__main__", "__mp_main__"):
        return name
    if _sending_script and not hasattr(sys.modules.get(name), definition.__qualname__.partition(".")[0]):
        return _sending_script
    return _script_name(name)


def _script_name(module_name: str) -> str:
    module = sys.modules.get(module_name)
    if spec := getattr(module, "__spec__", None):
        return str(spec.name)
    return PurePath(getattr(module, "__file__", "__main__")).stem


def _is_same(one: Callable[..., Any], other: Callable[..., Any]) -> bool:
    """Returns true also for the same definition after a reload of its module."""
    if inspect.isfunction(one) and inspect.isfunction(other) and not one.__closure__:
        return one.__code__ == other.__code__ and one.__globals__ is other.__globals__
    return one == other


def return_type(function: Callable[..., Any], default: Any) -> Any:
    """Evaluates only the return annotation: those of parameters may need imports that only type checkers make."""
    annotation = signature_of(function).return_annotation
    if annotation is inspect.Signature.empty:
        return default
    names = getattr(inspect.unwrap(function), "__globals__", {})
    holder = SimpleNamespace(__annotations__={"return": annotation})
    try:
        return typing.get_type_hints(holder, names, include_extras=True)["return"]
    except NameError as error:
        raise TypeError(f"cannot evaluate the return annotation of {function!r}: {error}") from error


def describe(value: Any, order: Order | None = None) -> str:
    """Returns the text of an argument, and appends to `order`. Raises `TypeError` if it has none that is stable."""
    kind: type = type(value)
    if kind is int:
        return f"{value}"
    if kind is str:
        if "\\" in value or '"' in value:
            value = value.replace("\\", "\\\\").replace('"', '\\"')
        return f'"{value}"'
    if kind is dict:
        return _describe_dict(value, order)
    if isinstance(value, Enum):
        return f"{_module_of(kind)}.{kind.__qualname__}({describe(value.value)})"
    if isinstance(value, str):
        # A function may treat it differently, as templates do with text that is marked as safe.
        return f"{_module_of(kind)}.{kind.__qualname__}({describe(str.__str__(value))})"
    if value is None or kind in (bool, float, bytes, Decimal, UUID, timedelta):
        return repr(value)
    if kind in MOMENTS:
        return _describe_moment(kind, value)
    if isinstance(value, PurePath):
        return f"path({describe(str(value))})"
    if kind in (tuple, list):
        return f"{kind.__name__}({','.join(_describe_each(value, order))})"
    if kind in (set, frozenset):
        return f"set({','.join(sorted(map(describe, value)))})"
    if isinstance(value, tuple) and hasattr(value, "_fields"):
        fields = value._fields
    elif (fields := _fields_of(kind)) is None:
        return _describe_foreign(value, order)
    for name in getattr(value, "__dict__", ()):
        if name not in fields:
            _check_attribute(kind, name)
    # With the names, because factories give classes with different fields the same name.
    parts = []
    for name in fields:
        parts.append(f"{name}={describe(getattr(value, name), order)}")
    return f"{_module_of(kind)}.{kind.__qualname__}({','.join(parts)})"


def _describe_each(values: Iterable[Any], order: Order | None) -> list[str]:
    # Here and in `describe`, a comprehension would cost a near hit several percent in Python 3.11.
    parts = []
    for value in values:
        parts.append(describe(value, order))
    return parts


def _describe_dict(value: dict[Any, Any], order: Order | None) -> str:
    parts = []
    for name, part in value.items():
        parts.append(f"{describe(name)}={describe(part, order)}")
    in_order = sorted(parts)
    if order is not None:
        order.append(None if len(parts) < 2 else SORTED if in_order == parts else _ranks(parts, in_order))
    return f"dict({','.join(in_order)})"


def _ranks(parts: list[str], in_order: list[str]) -> tuple[int, ...]:
    ranks = []
    for part in parts:
        ranks.append(bisect_left(in_order, part))
    return tuple(ranks)


@functools.lru_cache(maxsize=1024)
def _check_attribute(kind: type, name: str) -> None:
    """Rejects an attribute that is no field, unless it is a cached property, which the fields determine."""
    declared = type(inspect.getattr_static(kind, name, None))
    if not (name.startswith(BOOKKEEPING) or (hasattr(declared, "__get__") and declared is not FunctionType)):
        raise TypeError(
            f"an argument of type {kind.__qualname__} has no stable key, because its attribute {name} is not a field; "
            "declare it with `field(init=False)`, or select the arguments with `cached(key=...)`"
        )


def _describe_moment(kind: Any, value: Any) -> str:
    # pandas has more digits.
    nanoseconds = f"+{value.nanosecond}ns" if getattr(value, "nanosecond", 0) else ""
    zone = getattr(getattr(value, "tzinfo", None), "key", "")
    return f"{kind.__name__}({kind.isoformat(value)}{nanoseconds},{describe(zone)})"


def _describe_foreign(value: Any, order: Order | None) -> str:
    """For the types of other libraries. Their UUIDs and dates have the keys of the equal standard ones."""
    kind = type(value)
    if isinstance(value, UUID):
        return repr(UUID(int=value.int))
    if base := next((it for it in MOMENTS if isinstance(value, it)), None):
        return _describe_moment(base, value)
    if is_model(kind):
        # A function can tell an unset field from one that was set to its default.
        fields = {name: getattr(value, name) for name in kind.model_fields}
        parts = [_describe_members(fields, order), describe(fields.keys() - value.model_fields_set)]
        parts += describe(value.model_extra, order), _describe_members(value.__pydantic_private__, order)
        return f"{_module_of(kind)}.{kind.__qualname__}({','.join(parts)})"
    # The usual fields of models: addresses and URLs.
    if kind.__module__ == "ipaddress" or (kind.__module__.startswith("pydantic") and hasattr(kind, "unicode_string")):
        return f"{kind.__qualname__}({describe(str(value))})"
    raise TypeError(
        f"an argument of type {kind.__qualname__} has no stable key; pass its id instead, or select the arguments "
        "with `cached(key=...)`"
    )


def _describe_members(members: dict[str, Any] | None, order: Order | None) -> str:
    """Their own order does not count."""
    text = describe(members and dict(sorted(members.items())), order)
    if order and members is not None:
        order.pop()
    return text


@functools.lru_cache
def _fields_of(kind: type) -> list[str] | None:
    """Returns the fields of a dataclass, unless it has other slots, or other parameters, such as an `InitVar`."""
    if not dataclasses.is_dataclass(kind):
        return None
    fields = [field.name for field in dataclasses.fields(kind)]
    slots = [name for base in kind.__mro__ for name, it in vars(base).items() if type(it) is MemberDescriptorType]
    return fields if {*signature_of(kind).parameters, *slots} <= set(fields) else None
