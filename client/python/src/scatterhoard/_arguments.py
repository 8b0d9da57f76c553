"""The arguments of a refreshed function, whose loads outlive their call."""

import contextvars
import copy
import inspect
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ._functions import FunctionKeys
from ._interruption import raise_interruption
from ._methods import STAND_INS


class KeyChanged(Exception):
    """A load does not have the key of its call, so its result may be that of another key."""


class KeptCall:
    """A call with copies of the arguments that form its key. Each run gets new ones, because it may change them.

    The others are shared, so that a method still sees the changes of its object. A function for `key=` may also read
    state that cannot be copied, so each run checks the key.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        keys: FunctionKeys,
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        on_changed_key: Callable[[], None],
    ) -> None:
        self._function = function
        self._keys = keys
        self._name = keys.name(args, kwargs) if keys.has_key_function else None
        self._on_changed_key = on_changed_key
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
        if self._name is None:
            return self._function(*args, **kwargs)
        self._check(self._current_name)
        result = self._function(*args, **kwargs)
        if inspect.isawaitable(result):
            return self._await_checked(result)
        self._check(self._current_name)
        return result

    async def _await_checked(self, work: Awaitable[Any]) -> Any:
        result = await work
        self._check(self._current_name)
        # Other tasks may have changed a thread-local during the load, and changed it back.
        self._check(self._name_in_other_thread)
        return result

    def _current_name(self) -> bytes:
        return self._keys.name(*self._copy(self._arguments))

    def _name_in_other_thread(self) -> bytes:
        with ThreadPoolExecutor(1) as pool:
            return pool.submit(contextvars.copy_context().run, self._current_name).result()

    def _check(self, name_of: Callable[[], bytes]) -> None:
        try:
            if name_of() == self._name:
                return
        except Exception as error:
            raise_interruption(error)
        self._on_changed_key()
        raise KeyChanged("the key of the function has changed since its call")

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
