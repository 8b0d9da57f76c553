"""Observes the statements and transactions of Django's connections.

`execute_wrappers` would miss `copy` and `callproc`, and the rewrites of later wrappers. So this extends the class of
each cursor, below all wrappers.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

from django.db.backends.base.base import BaseDatabaseWrapper

# Further methods of the drivers' cursors that run their first argument.
STATEMENT_METHODS = "copy_expert", "executescript"
# These may do anything.
OPAQUE_METHODS = "callproc", "copy_from"


class Observer:
    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        self.connection = connection

    def before(self, sql: object) -> None:
        """None is an unknown statement."""

    def read(self, wrapper: Any, sql: Any, params: Any, execute: Callable[[], object]) -> Any:
        """Returns a cursor that has the rows, or None if the statement must still be executed."""

    def after(self) -> None:
        """Follows each statement, also a failed one."""

    def committed(self) -> None:
        """Follows a successful commit, and precedes `ended`."""

    def ended(self) -> None:
        """Follows each commit and rollback, also a failed one, and precedes the callbacks of `on_commit`."""


T = TypeVar("T", bound=Observer)


def observe(connection: BaseDatabaseWrapper, kind: type[T]) -> T:
    """Returns the connection's observer of that kind, which it adds at the first call."""
    target: Any = connection
    if (observers := vars(target).get("_scatterhoard_observers")) is None:
        observers = target._scatterhoard_observers = {}
        target._prepare_cursor = functools.partial(_prepare_cursor, target._prepare_cursor)
        target._commit = functools.partial(_commit, target._commit, observers)
        for name in ("_commit", "_rollback"):
            setattr(target, name, functools.partial(_end, getattr(target, name), observers))
    observer: T = observers.get(kind) or observers.setdefault(kind, kind(connection))
    return observer


def _commit(commit: Callable[[], object], observers: dict[type, Observer]) -> object:
    result = commit()
    for observer in observers.values():
        observer.committed()
    return result


def _end(end: Callable[[], object], observers: dict[type, Observer]) -> object:
    try:
        return end()
    finally:
        for observer in observers.values():
            observer.ended()


def _prepare_cursor(prepare: Callable[[Any], Any], cursor: Any) -> Any:
    wrapper = prepare(cursor)
    wrapper_class: type = type(wrapper)
    # Programs use `hasattr` to tell the drivers apart.
    wrapper.__class__ = _observed_class(wrapper_class, *[it for it in METHODS if hasattr(cursor, it)])
    return wrapper


class ObservedCursor:
    """The first base of the class of a `CursorWrapper`."""

    cursor: Any
    db: Any

    def _execute(self, sql: Any, params: Any, *rest: Any) -> Any:
        inherited: Any = super()
        self.cursor = vars(self).pop("_replaced", self.cursor)
        execute = functools.partial(inherited._execute, sql, params, *rest)
        observers = self.db._scatterhoard_observers.values()
        for observer in observers:
            observer.before(sql)
        try:
            for observer in observers:
                if served := observer.read(self, sql, params, execute):
                    self._replaced = self.cursor
                    self.cursor = served
                    return None
            return execute()
        finally:
            for observer in observers:
                observer.after()

    def _executemany(self, sql: Any, *rest: Any) -> Any:
        inherited: Any = super()
        with self._observing(sql):
            return inherited._executemany(sql, *rest)

    @contextlib.contextmanager
    def _observing(self, sql: object) -> Iterator[None]:
        self.cursor = vars(self).pop("_replaced", self.cursor)
        observers = self.db._scatterhoard_observers.values()
        for observer in observers:
            observer.before(sql)
        try:
            yield
        finally:
            for observer in observers:
                observer.after()

    def _inherited(self, name: str) -> Any:
        """`CursorWrapper` forwards the methods that it lacks."""
        return getattr(super(), name, None) or getattr(self.cursor, name)


def _call(self: ObservedCursor, name: str, *args: Any, **kwargs: Any) -> Any:
    with self._observing(args[0] if args and name in STATEMENT_METHODS else None):
        return self._inherited(name)(*args, **kwargs)


@contextlib.contextmanager
def _copy(self: ObservedCursor, statement: Any, *args: Any, **kwargs: Any) -> Iterator[Any]:
    with self._observing(statement), self._inherited("copy")(statement, *args, **kwargs) as copy:
        yield copy


def _stream(self: ObservedCursor, query: Any, *args: Any, **kwargs: Any) -> Iterator[Any]:
    with self._observing(query):
        yield from self._inherited("stream")(query, *args, **kwargs)


METHODS: dict[str, Any] = {it: functools.partialmethod(_call, it) for it in (*STATEMENT_METHODS, *OPAQUE_METHODS)}
METHODS |= {"copy": _copy, "stream": _stream}


# Bounded, because tracers create classes at run time.
@functools.lru_cache
def _observed_class(wrapper: type, *methods: str) -> type:
    return type(wrapper.__name__, (ObservedCursor, wrapper), {it: METHODS[it] for it in methods})
