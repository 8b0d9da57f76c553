"""Querysets whose reads ask for the cache."""

import functools
import sys
from collections.abc import Callable
from contextvars import ContextVar
from types import FrameType
from typing import Any, TypeVar

from django.db.models.query import RawQuerySet

from .._queries.reader import STREAMED
from .._queries.reports import Expected
from ._site import site

T = TypeVar("T")

# Programs can create any number of classes.
CLASSES_COUNT_MAX = 1024
# The statements inside it have not asked for the cache: a backend opens a connection there, or selects a tenant.
FOREIGN_FUNCTION = "_cursor"
# These leave `_for_write` set on their queryset, whose reads would then bypass the cache for ever.
WRITING_METHODS = "create", "get_or_create", "update_or_create", "update", "bulk_create", "bulk_update"

is_reading = ContextVar("is_reading", default=False)


def reading(read: Callable[..., T], *args: Any, **kwargs: Any) -> T:
    """Lets the statements of a call use the cache."""
    if (current := site()).core is None:
        current.report_absence()
    restore = is_reading.set(True)
    try:
        return read(*args, **kwargs)
    finally:
        is_reading.reset(restore)


def wants_cache() -> bool:
    frame: FrameType | None = sys._getframe(1) if is_reading.get() else None
    while frame and frame.f_code.co_name != FOREIGN_FUNCTION:
        if frame.f_code is reading.__code__:
            return True
        frame = frame.f_back
    return False


def as_cached(queryset: Any) -> Any:
    copy = queryset._clone()
    if isinstance(copy, RawQuerySet):
        # The query keeps its cursor.
        copy.query = copy.query.chain(using=copy.query.using)
    else:
        # `_clone` counts as a step of the chain, after which a filter on a related manager would add another join.
        copy.query.used_aliases = set(queryset.query.used_aliases)
        copy.query.filter_is_sticky = queryset.query.filter_is_sticky
        # An earlier `create` or `update` on the original has left it set.
        copy._for_write = copy._for_write and copy.query.select_for_update
    if not isinstance(copy, Cached):
        copy.__class__ = _cached_class(copy.__class__)
    return copy


class Cached:
    """The first base of the class of a queryset."""

    _result_cache: Any
    _prefetch_done: bool
    _prefetch_related_lookups: Any

    def _fetch_all(self) -> None:
        # Django calls this at each use of the results.
        if self._result_cache is None or (self._prefetch_related_lookups and not self._prefetch_done):
            self._read("_fetch_all")

    def _read(self, method: str, /, *args: Any, **kwargs: Any) -> Any:
        read = getattr(super(), method)
        if not getattr(self, "_for_write", False):
            return reading(read, *args, **kwargs)
        site().reports.bypassed("", Expected("the queryset locks rows, or serves a write"))
        return read(*args, **kwargs)

    def __reduce__(self) -> Any:
        return _new, (type(self).__bases__[1],), self.__getstate__()


class CachedQuerySet(Cached):
    def count(self, *args: Any, **kwargs: Any) -> Any:
        return self._read("count", *args, **kwargs)

    def exists(self) -> Any:
        return self._read("exists")

    def aggregate(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._read("aggregate", *args, **kwargs)

    def raw(self, *args: Any, **kwargs: Any) -> Any:
        inherited: Any = super()
        return as_cached(inherited.raw(*args, **kwargs))

    def iterator(self, *args: Any, **kwargs: Any) -> Any:
        inherited: Any = super()
        site().reports.bypassed("", Expected(STREAMED))
        return inherited.iterator(*args, **kwargs)

    def aiterator(self, *args: Any, **kwargs: Any) -> Any:
        inherited: Any = super()
        site().reports.bypassed("", Expected(STREAMED))
        return inherited.aiterator(*args, **kwargs)


class CachedRawQuerySet(Cached):
    def using(self, alias: str) -> Any:
        inherited: Any = super()
        return as_cached(inherited.using(alias))


@functools.lru_cache(CLASSES_COUNT_MAX)
def _cached_class(base: type) -> type:
    if issubclass(base, RawQuerySet):
        return type(base.__name__, (CachedRawQuerySet, base), {})
    return type(base.__name__, (CachedQuerySet, base), {it: _on_copy(getattr(base, it)) for it in WRITING_METHODS})


def _on_copy(method: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(method)
    def write(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        result = method(as_cached(self), *args, **kwargs)
        if method.__name__ == "update":
            self._result_cache = None
        return result

    return write


def _new(base: type) -> Any:
    """For pickle, which cannot import the class."""
    return object.__new__(_cached_class(base))
