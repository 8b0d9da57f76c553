"""Keeps `save()` from writing the old values of a cached instance over a newer commit.

Generic views and serializers call `save()` themselves, in requests that change data. There each cached query checks its
tables, so its instances are as current as without a cache. Anywhere else, an instance of a cached queryset refuses
`save()` without `update_fields`. It also does so after a miss or a bypass, so that the first test shows the error.

Signals cannot do this: `pre_save` gets `update_fields` for any instance with deferred fields. The methods of `Model`
are replaced before any model is defined, because some packages keep the method that they find then.
"""

import functools
import threading
from collections.abc import Callable, Mapping
from typing import Any

from django.core.signals import request_finished, request_started
from django.db.models import Model
from django.db.models.signals import class_prepared

from ._querysets import Cached, is_reading

READING_METHODS = "GET", "HEAD"
# The positional parameters, which Django accepts before version 6.
SAVE_PARAMETERS = "force_insert", "force_update", "using", "update_fields"
# The attribute of `_state` with the primary key of a cached instance. Pickles and copies keep it.
CACHED_KEY = "scatterhoard_cached_key"


class Request(threading.local):
    """The request of this thread. Under ASGI, its signals and queries also share a thread, but not a context."""

    changes_data = False


request = Request()


def _on_request(environ: Mapping[str, Any] | None = None, scope: Mapping[str, Any] | None = None, **_: object) -> None:
    """`request_finished` has neither argument."""
    method = (environ or {}).get("REQUEST_METHOD") or (scope or {}).get("method") or "GET"
    request.changes_data = method.upper() not in READING_METHODS


def _mark(instance: Model) -> None:
    setattr(instance._state, CACHED_KEY, instance.pk)


def _unmark(instance: Model) -> None:
    vars(instance._state).pop(CACHED_KEY, None)


def _mark_instances_of(sender: type[Model], **_: object) -> None:
    """A model's own `from_db` need not call the inherited one."""
    for owner in sender.__mro__:
        if (own := vars(owner).get("from_db")) and not isinstance(own, MarkingMethod):
            setattr(owner, "from_db", MarkingMethod(_marking(own)))  # noqa: B010


class MarkingMethod(classmethod):  # type: ignore[type-arg]
    """A `from_db` that is replaced already."""


def _marking(own: Any) -> Callable[..., Model]:
    @functools.wraps(getattr(own, "__func__", own))
    def from_db(cls: type[Model], /, *args: Any, **kwargs: Any) -> Model:
        create: Callable[..., Model] = own.__get__(None, cls)
        if not is_reading.get():
            return create(*args, **kwargs)
        # The queries of the model and of its signals have not asked for the cache.
        restore = is_reading.set(False)
        try:
            instance = create(*args, **kwargs)
        finally:
            is_reading.reset(restore)
        if not request.changes_data:
            _mark(instance)
        return instance

    return from_db


def _guarding(own: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(own)
    def save(self: Model, /, *args: Any, **kwargs: Any) -> Any:
        # With another key, it is the copy of a row.
        if (key := getattr(self._state, CACHED_KEY, None)) is not None and key == self.pk:
            options = dict(zip(SAVE_PARAMETERS, args, strict=False)) | kwargs
            if options.get("update_fields") is None and not options.get("force_insert"):
                raise ValueError(
                    f"this {type(self).__name__} is from a cached queryset, so save() could overwrite a newer commit. "
                    "Pass update_fields, or call refresh_from_db() before you change it, or read it without cached()"
                )
        return own(self, *args, **kwargs)

    return save


def _refreshing(own: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(own)
    def refresh_from_db(self: Model, /, using: Any = None, fields: Any = None, *args: Any, **kwargs: Any) -> None:
        own(self, using, fields, *args, **kwargs)
        given = args[0] if args else kwargs.get("from_queryset")
        source = (type(self)._base_manager if given is None else given).all()
        if isinstance(source, Cached) and not (request.changes_data or getattr(source, "_for_write", False)):
            _mark(self)
        elif fields is None:
            _unmark(self)

    return refresh_from_db


def guard_instances() -> None:
    model: Any = Model
    model.save = _guarding(Model.save)
    model.refresh_from_db = _refreshing(Model.refresh_from_db)
    _mark_instances_of(Model)
    class_prepared.connect(_mark_instances_of)
    request_started.connect(_on_request)
    request_finished.connect(_on_request)
