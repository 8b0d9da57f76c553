"""Loaders that run after their call has returned, for `verify` and periodic refreshes."""

import contextvars
import copy
import dis
import functools
import sys
from types import CellType, FunctionType
from typing import TYPE_CHECKING, Any

from .._runtime import Loader, Runtime
from .._runtime.threads import caller, depth
from .deadlock import has_permit, outer_loads

if TYPE_CHECKING:
    from .django_loads import DjangoCaller

# These describe a call that is running. Those of asgiref refer to the threads and connections of its request.
CALL_VARIABLES = has_permit, outer_loads, caller, depth
ASGIREF_VARIABLES = "asgiref.local", "thread_sensitive_context", "async_single_thread_context", "deadlock_context"
OUTER_ASSIGNMENTS = {dis.opmap["STORE_DEREF"], dis.opmap["STORE_GLOBAL"]}


class Caller:
    """The state of the running call that the result of a loader may depend on, such as a tenant or a language."""

    def __init__(self, runtime: Runtime) -> None:
        self.context = contextvars.Context()
        for variable, value in contextvars.copy_context().items():
            if variable not in CALL_VARIABLES and variable.name not in ASGIREF_VARIABLES:
                self.context.run(variable.set, value)
        self.django: DjangoCaller | None = None
        # Any cache may be used by a site, not only the backend.
        if (apps := getattr(sys.modules.get("django.apps"), "apps", None)) and apps.ready:
            from . import django_loads

            self.django = django_loads.DjangoCaller(runtime)

    def adapt(self, loader: Loader) -> Loader:
        """Returns the loader for another thread or task, which must have a copy of `context`."""
        return functools.partial(self.django.load, loader) if self.django else loader


class KeyedCall(functools.partial[Any]):
    """The call of a decorated function whose arguments are all part of its key, so they are data."""


def snapshot(loader: Any) -> Any:
    """Returns a loader that keeps the current arguments and variables. Otherwise `lambda: select(id)` would see the
    `id` of a later pass of its loop."""
    if isinstance(loader, KeyedCall):
        return functools.partial(loader.func, *copy.deepcopy(loader.args), **copy.deepcopy(loader.keywords))
    if type(loader) is functools.partial:
        return functools.partial(loader.func, *map(snapshot, loader.args), **loader.keywords)
    if type(loader) is not FunctionType or not OUTER_ASSIGNMENTS.isdisjoint(loader.__code__.co_code[::2]):
        return loader
    cells = tuple(CellType(it.cell_contents) for it in loader.__closure__ or ())
    frozen = FunctionType(loader.__code__, loader.__globals__.copy(), loader.__name__, loader.__defaults__, cells)
    frozen.__kwdefaults__ = loader.__kwdefaults__
    return frozen
