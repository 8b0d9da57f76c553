"""Loaders that run apart from their call, for `verify` and refreshed functions."""

import contextvars
import copy
import dis
import functools
import sys
from types import CellType, FunctionType
from typing import TYPE_CHECKING, Any

from .._runtime import Loader, LoaderCall, Runtime
from .._runtime.threads import caller, depth
from .deadlock import has_permit, outer_loads
from .flask_loads import FlaskCaller

if TYPE_CHECKING:
    from .django_loads import DjangoCaller

# These describe a call that is running. Those of asgiref refer to the threads and connections of its request.
CALL_VARIABLES = has_permit, outer_loads, caller, depth
ASGIREF_VARIABLES = "asgiref.local", "thread_sensitive_context", "async_single_thread_context", "deadlock_context"
OUTER_ASSIGNMENTS = {dis.opmap["STORE_DEREF"], dis.opmap["STORE_GLOBAL"]}


class Caller:
    """The state of the running call that the result of a loader may depend on, such as a tenant or a language."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.context = contextvars.Context()
        for variable, value in contextvars.copy_context().items():
            if variable not in CALL_VARIABLES and variable.name not in ASGIREF_VARIABLES:
                self.context.run(variable.set, value)
        self.django: DjangoCaller | None = None
        if is_django_site():
            from . import django_loads

            self.django = django_loads.DjangoCaller(runtime)
        flask = sys.modules.get("flask")
        self._flask = FlaskCaller(flask) if flask and flask.has_app_context() else None

    def adapt(self, loader: Loader) -> Loader:
        """Returns the loader for another thread or task, which must have a copy of `context`."""
        for framework in self._flask, self.django:
            loader = functools.partial(framework.load, loader) if framework else loader
        return loader

    def leave_trace(self) -> None:
        """Spans in `context` get no parent, because the trace of the caller would never end. Its baggage remains."""
        if trace := sys.modules.get("opentelemetry.trace"):
            attach = sys.modules["opentelemetry.context"].attach
            self.context.run(lambda: attach(trace.set_span_in_context(trace.INVALID_SPAN)))

    async def load_apart(self, loader: Loader, names: list[bytes]) -> dict[bytes, Any]:
        """Runs the loader like a refresh, and waits for it. So the first call lacks whatever the refreshes lack."""
        context = self.context.copy()
        context.run(outer_loads.set, outer_loads.get())
        context.run(has_permit.set, has_permit.get())
        load = functools.partial(self.adapt(loader), names)
        values: dict[bytes, Any] = await LoaderCall(functools.partial(self._runtime.run_apart, load, context))
        return values


def is_django_site() -> bool:
    """Any cache may be used by a site, not only the backend."""
    return bool((apps := getattr(sys.modules.get("django.apps"), "apps", None)) and apps.ready)


def observe_transactions(*, starts_loader: bool = False) -> None:
    if is_django_site():
        from . import django_transactions

        django_transactions.observe_connections(starts_loader=starts_loader)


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
