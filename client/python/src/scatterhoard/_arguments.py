"""The arguments of a refreshed function, whose loads outlive their call."""

import copy
from collections.abc import Callable
from typing import Any

from ._functions import FunctionKeys
from ._interruption import raise_interruption
from ._methods import STAND_INS


class KeptCall:
    """A call with copies of the arguments that form its key. Each run gets new ones, because it may change them.

    The others are shared, so that a method still sees the changes of its object.
    """

    def __init__(
        self, function: Callable[..., Any], keys: FunctionKeys, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> None:
        self._function = function
        self._shared = _unused_by_key(keys, args, kwargs) if keys.has_key_function else []
        try:
            self._arguments = self._copy((args, kwargs))
        except Exception as error:
            raise_interruption(error)
            raise TypeError(
                f"`refresh` cannot copy an argument that the key depends on: {error}; pass its id instead"
            ) from error

    def __call__(self) -> Any:
        args, kwargs = self._copy(self._arguments)
        return self._function(*args, **kwargs)

    def _copy(self, arguments: tuple[tuple[Any, ...], dict[str, Any]]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        (args, kwargs), copies = arguments, dict[int, Any]()

        def keep(place: int | str, value: Any) -> Any:
            return value if place in self._shared else copy.deepcopy(value, copies)

        return tuple(keep(*it) for it in enumerate(args)), {name: keep(name, it) for name, it in kwargs.items()}


def _unused_by_key(keys: FunctionKeys, args: tuple[Any, ...], kwargs: dict[str, Any]) -> list[int | str]:
    """Returns the positions and keywords of the arguments that can be replaced without an effect on the key."""
    name = keys.name(args, kwargs)

    def has_same_key(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
        try:
            return keys.name(args, kwargs) == name
        # The function for `key=` gets an argument that it does not expect.
        except Exception as error:
            raise_interruption(error)
            return False

    other = STAND_INS[0]
    positions = [it for it in range(len(args)) if has_same_key((*args[:it], other, *args[it + 1 :]), kwargs)]
    return [*positions, *(it for it in kwargs if has_same_key(args, kwargs | {it: other}))]
