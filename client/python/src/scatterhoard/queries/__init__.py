"""Cached queries for Django on PostgreSQL. The guide is `docs/library/queries.md` in the repository.

    INSTALLED_APPS += ["scatterhoard.queries"]
    SCATTERHOARD_QUERIES = {"models": ["shop", "blog.Category"]}
    # manage.py migrate

    products = cached(Product.objects.filter(shop=7).prefetch_related("tags"))

The setting also takes the `scatterhoard.QueryOptions`, and either `cache`, the alias in `CACHES` whose addresses it
uses, or `urls`. A hit needs an open connection to the database, so set `CONN_MAX_AGE`, or use a pool.
"""

from collections.abc import Callable
from typing import Any, TypeVar, overload

from django.db import DEFAULT_DB_ALIAS, connections
from django.db.models import Manager, Model, QuerySet
from django.db.models.query import RawQuerySet

from .._queries import reports
from .._queries.api import Params
from .._queries.reports import Explanation, QueryStats
from .._queries.tables import TableName
from ._querysets import as_cached, reading
from ._site import site, tables_of

__all__ = ["cached", "changed", "explain", "fetch", "stats"]

M = TypeVar("M", bound=Model)
Q = TypeVar("Q", bound="QuerySet[Any, Any] | RawQuerySet[Any]")


@overload
def cached(queryset: Q) -> Q: ...


@overload
def cached(queryset: "Manager[M]") -> "QuerySet[M]": ...


def cached(queryset: Any) -> Any:
    """Returns a lazy copy whose reads use the cache, with their prefetches. So do the querysets that you derive from
    it, and `count`, `exists`, `aggregate`, `get` and their async forms. `iterator` and all writes use the database.

    A result contains each commit that ended `max_staleness` before the call, whoever wrote it, and the commits of
    Django at once. Where that cannot be proven, the query reads the database. No error of the cache reaches it.

    Its instances raise `ValueError` in `save()` without `update_fields`. The exception is a request other than GET and
    HEAD: there a result contains all earlier commits, so generic views and serializers can save it.
    """
    if isinstance(queryset, Manager):
        queryset = queryset.all()
    if not isinstance(queryset, QuerySet | RawQuerySet):
        raise TypeError(
            f"cached needs a queryset or a manager, not {type(queryset).__qualname__}; call it before the query runs, "
            "as in cached(Product.objects).get(id=7)"
        )
    return as_cached(queryset)


def fetch(sql: str, params: Params = None, *, using: str = DEFAULT_DB_ALIAS) -> list[tuple[Any, ...]]:
    """Like `cached`, for plain SQL on one of Django's connections. Returns the rows."""
    with connections[using].cursor() as cursor:
        reading(cursor.execute, sql, params)
        return list(cursor.fetchall()) if cursor.description else []


def explain(query: "QuerySet[Any, Any] | RawQuerySet[Any] | Manager[Any] | Callable[[], object]") -> Explanation:
    """Runs a queryset as `cached` does, or calls a function. Returns the outcome of each query in it, with the reason
    of each bypass."""
    if isinstance(query, QuerySet | RawQuerySet | Manager):
        return reports.explain(lambda: list(cached(query)))
    return reports.explain(query)


def changed(*models: type[Model] | str) -> None:
    """Lets all processes see a commit at once that Django has not made, or whose tables its SQL does not name. Call it
    after the commit, with models or names of tables."""
    tables = [it for model in models for it in ([TableName.of(model)] if isinstance(model, str) else tables_of(model))]
    if core := site().core:
        core.changed(tables)


def stats() -> QueryStats:
    """Returns the current counts of this process."""
    return site().reports.stats()
