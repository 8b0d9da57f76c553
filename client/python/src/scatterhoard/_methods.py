"""Cached methods: `instance.method.invalidate(x)` knows its instance.

The attributes of an ordinary bound method are those of its function, so these classes replace both. They claim the
classes that they replace, because frameworks inspect them.
"""

import functools
import inspect
from collections.abc import Callable
from types import FunctionType, MethodType
from typing import Any

from ._functions import FunctionKeys, signature_of
from ._interruption import raise_interruption


class StandIn:
    def __getattribute__(self, name: str) -> Any:
        # `getattr` with a default would hide an `AttributeError`.
        raise TypeError("the key depends on the object")


# A key that is equal for both does not depend on the object.
STAND_INS = type("One", (StandIn,), {})(), type("Other", (StandIn,), {})()


class Invalidation:
    """Finds the keys for the arguments of `invalidate`. Those of a method may begin with the object, or not."""

    def __init__(self, function: Callable[..., Any], keys: FunctionKeys, delete: Callable[[list[bytes]], Any]) -> None:
        self._keys = keys
        self._delete = delete
        self._class_name = getattr(function, "__qualname__", "").rpartition(".")[0]
        self._first = next(iter(signature_of(function).parameters), "")
        is_in_class = bool(self._class_name) and not self._class_name.endswith("<locals>")
        self.is_method = (is_in_class and not inspect.ismethod(function)) or self._first == "self"
        self._needs_object = is_in_class and self._first in ("self", "cls")

    def function(self, *instance: object, is_direct: bool = False) -> Callable[..., Any]:
        """`is_direct` means that no other decorator hides an instance."""
        unbound = functools.partial(self._names, is_direct and self._first == "self")
        names = functools.partial(self._bound_names, instance[0]) if instance else unbound

        def invalidate(*args: Any, **kwargs: Any) -> Any:
            return self._delete(names(args, kwargs))

        async def invalidate_async(*args: Any, **kwargs: Any) -> Any:
            return await invalidate(*args, **kwargs)

        return invalidate_async if inspect.iscoroutinefunction(self._delete) else invalidate

    def _bound_names(self, instance: object, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[bytes]:
        """If the first argument could be the object or the next parameter, both results are removed."""
        if not self._keys.accepts((instance, *args), kwargs):
            return [self._keys.name(args, kwargs)]
        names = self._try((instance, *args), kwargs)
        if args and (args[0] is None or isinstance(args[0], type(instance)) or self._is_object(args[0])):
            names += self._try(args, kwargs)
        return names or [self._keys.name((instance, *args), kwargs)]

    def _names(self, has_object: bool, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[bytes]:
        """A call through an instance also arrives here if another decorator is around the method."""
        if not self._needs_object or not self._keys.accepts((None, *args), kwargs):
            return [self._keys.name(args, kwargs)]
        if args and self._is_object(args[0]):
            return [self._keys.name(args, kwargs)]
        one, other = (self._try((it, *args), kwargs) for it in STAND_INS)
        if one and one == other:
            return one + self._try(args, kwargs)
        if has_object:
            return [self._keys.name(args, kwargs)]
        raise TypeError(f"the key depends on `{self._first}`; pass the object first, as in invalidate(object, ...)")

    def _is_object(self, first: object) -> bool:
        # A proxy claims the class of its object.
        kind = first if isinstance(first, type) else first.__class__
        return any(it.__qualname__ == self._class_name for it in kind.__mro__)

    def _try(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[bytes]:
        try:
            return [self._keys.name(args, kwargs)]
        # The function for `key=` may get arguments that it does not expect.
        except Exception as error:
            raise_interruption(error)
            return []


class Method:
    __slots__ = ("__dict__", "__weakref__", "_call", "_direct", "_invalidation")
    __class__ = FunctionType  # type: ignore[assignment]

    def __init__(self, call: Callable[..., Any], invalidation: Invalidation) -> None:
        self._call = call
        self._invalidation = invalidation
        self._direct = invalidation.function(is_direct=True)
        self.__dict__.update(call.__dict__, __doc__=call.__doc__, __module__=call.__module__)

    @property
    def invalidate(self) -> Any:
        """Other decorators do not get this one: they copy that of `__dict__`."""
        copied = self.__dict__["invalidate"]
        return self._direct if copied is vars(self._call)["invalidate"] else copied

    @invalidate.setter
    def invalidate(self, replacement: Any) -> None:
        self.__dict__["invalidate"] = replacement

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        return self if instance is None else BoundMethod(self, instance)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._call(*args, **kwargs)

    def __reduce__(self) -> str:
        return self._call.__qualname__

    def __repr__(self) -> str:
        return repr(self._call)


class BoundMethod:
    __slots__ = ("__func__", "__self__", "__weakref__")
    __class__ = MethodType  # type: ignore[assignment]
    __doc__ = property(lambda self: self.__func__.__doc__)
    __module__ = property(lambda self: self.__func__.__module__)

    def __init__(self, method: Method, instance: object) -> None:
        self.__func__ = method
        self.__self__ = instance

    def __getattr__(self, name: str) -> Any:
        if name == "invalidate" and self.__func__.invalidate is self.__func__._direct:
            return self.__func__._invalidation.function(self.__self__)
        return getattr(self.__func__, name)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self.__func__._call(self.__self__, *args, **kwargs)

    def __eq__(self, other: object) -> bool:
        return type(other) is BoundMethod and self.__func__ is other.__func__ and self.__self__ is other.__self__

    def __hash__(self) -> int:
        return hash((self.__func__, id(self.__self__)))

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self.__self__, self.__name__)

    def __repr__(self) -> str:
        return repr(MethodType(self.__func__, self.__self__))
