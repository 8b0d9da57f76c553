"""Reads the setting `SCATTERHOARD_QUERIES`."""

import functools
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, cast

from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db.models import Model

from .._queries.core import Core
from .._queries.options import QueryOptions, Settings
from .._queries.reports import Reports, Uncached
from .._queries.tables import TableName
from .._settings import check_options

APP = "scatterhoard.queries"
SETTING = "SCATTERHOARD_QUERIES"
KEYS = ["models", "cache", "urls", *QueryOptions.__annotations__]
URL_SCHEMES = "redis://", "rediss://", "unix://", "memory://"


class Site(NamedTuple):
    tables: list[TableName]
    application: str
    """The owner of the triggers."""
    reports: Reports
    core: Core | None = None
    absence: str = ""
    """The reason why there is no core."""

    def report_absence(self) -> None:
        self.reports.bypassed("", Uncached(self.absence))


@functools.cache
def site() -> Site:
    """Raises `ImproperlyConfigured`."""
    if not apps.is_installed(APP):
        return Site([], "", Reports(), absence=f"INSTALLED_APPS lacks {APP!r}")
    try:
        return _site(getattr(settings, SETTING, {}))
    except (TypeError, ValueError, LookupError) as error:
        raise ImproperlyConfigured(f"invalid {SETTING}: {error}") from error


def _site(given: object) -> Site:
    if not isinstance(given, Mapping):
        raise TypeError("it must be a dict, as in {'models': ['shop']}")
    check_options(given, KEYS)
    labels = given.get("models", [])
    if isinstance(labels, str) or not all(isinstance(it, str) for it in labels):
        raise TypeError("models must be a list of apps and models, as in ['shop', 'blog.Category']")
    tables = sorted({table for label in labels for model in _models(label) for table in tables_of(model)}, key=str)
    options = cast(QueryOptions, {name: it for name, it in given.items() if name in QueryOptions.__annotations__})
    application = f"django:{Settings(options).name}"
    alias = given.get("cache", "default")
    if not (urls := given.get("urls") or _urls_of(alias)):
        return Site(tables, application, Reports(), absence=f"CACHES[{alias!r}] is not a Scatterhoard cluster")
    core = Core(urls, tables, options)
    return Site(tables, application, core.reports, core)


def _models(label: str) -> list[type[Model]]:
    for config in apps.get_app_configs():
        if label in (config.label, config.name):
            return list(config.get_models())
    if label.count(".") != 1:
        raise LookupError(f"{label!r} is neither an installed app nor a model such as 'blog.Category'")
    return [apps.get_model(label)]


def tables_of(model: type[Model]) -> Iterator[TableName]:
    """Includes the tables of its parents and of its many-to-many fields."""
    meta: Any = model._meta
    throughs = [getattr(it.remote_field, "through", None) for it in meta.many_to_many]
    for part in (model, *meta.get_parent_list(), *filter(None, throughs)):
        yield table_of(part)


def table_of(model: type[Model]) -> TableName:
    # As Django quotes it, which permits 'schema"."table'.
    name = model._meta.db_table
    return TableName.of(name if name.startswith('"') and name.endswith('"') else f'"{name}"')


def _urls_of(alias: str) -> list[str]:
    """Returns none for a missing cache or another kind, as the settings of tests often have."""
    cache: Any = settings.CACHES.get(alias, {})
    location = cache.get("LOCATION", "")
    urls = [it.strip() for it in (re.split("[;,]", location) if isinstance(location, str) else location) if it]
    is_ours = cache.get("BACKEND", "").startswith("scatterhoard.")
    return urls if is_ours or all(str(it).startswith(URL_SCHEMES) for it in urls) else []
