"""Django, with this module as its app."""

import contextlib
import sys
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

import django
from django.apps import AppConfig, apps
from django.conf import settings
from django.db import connection, models, transaction
from history import PAIRS, Tables
from scatterhoard import queries

ALIASES = "default", "replica"


class App(AppConfig):
    name = __name__

    def ready(self) -> None:
        for left, right in PAIRS:
            model = _model(left, id=models.IntegerField(primary_key=True))
            _model(right, left=models.OneToOneField(model, models.DO_NOTHING, primary_key=True, db_column="id"))


class Client:
    has_transactions = True

    def __init__(self, driver: str, databases: list[str], urls: list[str], options: dict[str, Any]) -> None:
        if driver == "psycopg2":
            # Django prefers it.
            sys.modules["psycopg"] = None
        settings.configure(
            INSTALLED_APPS=[f"{__name__}.App", "scatterhoard.queries"],
            DATABASES=dict(zip(ALIASES, map(_database, databases), strict=True)),
            SCATTERHOARD_QUERIES={"models": [__name__], "urls": urls, **options},
        )
        django.setup()
        assert connection.Database.__name__ == driver
        self.explain = queries.explain
        self.changed = queries.changed
        self.savepoint = transaction.atomic

    def select(self, tables: Tables, id_min: int, *, is_replica: bool) -> list[Any]:
        rows = apps.get_model(__name__, tables[-1]).objects.using(ALIASES[is_replica]).filter(pk__gte=id_min)
        values = ["left__value", "value"][-len(tables) :]
        return list(queries.cached(rows.order_by("pk").values_list("pk", *values)))

    def update(self, tables: Tables, id: int, value: int) -> None:
        with transaction.atomic(savepoint=False) if len(tables) > 1 else contextlib.nullcontext():
            for table in tables:
                apps.get_model(__name__, table)(pk=id, value=value).save(force_update=True)

    @contextlib.contextmanager
    def transaction(self, on_commit: Callable[[], None] = lambda: None) -> Iterator[None]:
        with transaction.atomic():
            transaction.on_commit(on_commit)
            yield

    def execute(self, sql: str) -> None:
        with connection.cursor() as cursor:
            cursor.execute(sql)

    def driver_connection(self) -> Any:
        return connection.connection


def _model(table: str, **fields: Any) -> type:
    meta = type("Meta", (), {"db_table": table, "app_label": __name__})
    members = {"__module__": __name__, "Meta": meta, "value": models.IntegerField()}
    return type(table, (models.Model,), members | fields)


def _database(url: str) -> dict[str, str]:
    parts = urlsplit(url)
    (host,) = parse_qs(parts.query)["host"]
    names = {"NAME": parts.path[1:], "USER": parts.username, "HOST": host, "PORT": parts.port}
    return {"ENGINE": "django.db.backends.postgresql", **names}
