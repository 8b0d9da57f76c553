"""Cached queries of Django and SQLAlchemy, as `record.py` ran them with release 0.1.5.

    python application.py POSTGRES_URL CACHE_URL ACTION…

The actions are `create`, `install`, `read` and `write`. Each `read` prints a line with the outcome and the rows of
each query.
"""

import json
import sys
from datetime import UTC, datetime
from decimal import Decimal
from uuid import UUID

import django
import psycopg
import scatterhoard
import sqlalchemy as sa
from django.conf import settings
from django.core.management import call_command
from django.core.signals import setting_changed
from django.db import connection, models
from scatterhoard import queries as django_queries

POSTGRES_URL, CACHE_URL, *ACTIONS = sys.argv[1:]
OPTIONS = {"max_staleness": 60, "timeout": 60, "lease": 60}
ADDRESS = psycopg.conninfo.conninfo_to_dict(POSTGRES_URL)
DATABASE = {"NAME": ADDRESS["dbname"], "USER": ADDRESS["user"], "HOST": ADDRESS["host"], "PORT": ADDRESS["port"]}

settings.configure(
    INSTALLED_APPS=["scatterhoard.queries"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **DATABASE}},
    TIME_ZONE="UTC",
    USE_TZ=True,
)
django.setup()


class Book(models.Model):
    id = models.IntegerField(primary_key=True)
    title = models.TextField()
    price = models.DecimalField(max_digits=6, decimal_places=2, null=True)
    printed = models.DateTimeField()
    meta = models.JSONField()

    class Meta:
        app_label = "scatterhoard_queries"
        db_table = "books"


# The model had to be defined first.
settings.SCATTERHOARD_QUERIES = {"models": ["scatterhoard_queries.Book"], "urls": CACHE_URL, **OPTIONS}
setting_changed.send(None, setting="SCATTERHOARD_QUERIES", value=None, enter=True)

ORDERS = sa.Table(
    "Orders",
    sa.MetaData(schema="shop"),
    sa.Column("id", sa.Integer, primary_key=True, autoincrement=False),
    sa.Column("title", sa.Text),
    sa.Column("customer", sa.Uuid),
    sa.Column("seal", sa.LargeBinary),
)
queries = scatterhoard.Queries(CACHE_URL, tables=[ORDERS], name="orders", **OPTIONS)
engines = {it: sa.create_engine(f"postgresql+{it}://", connect_args=ADDRESS) for it in ("psycopg", "psycopg2")}
engine = engines["psycopg"]
for it in engines.values():
    queries.attach(it)


def select_orders(engine):
    with engine.connect() as connection:
        return connection.execute(sa.select(ORDERS).where(ORDERS.c.id < 9).execution_options(cached=True)).all()


def select_books():
    books = django_queries.cached(Book.objects.filter(id__lt=9).order_by("id"))
    return [(it.id, it.title, it.price, it.printed.isoformat(), it.meta) for it in books]


READS = {
    "django": select_books,
    "django without rows": lambda: django_queries.fetch("SELECT id FROM books WHERE title = %s", ["none"]),
    "django compressed": lambda: [
        (title, text.count("a"))
        for title, text in django_queries.fetch("SELECT title, repeat('a', 40000) FROM books WHERE id = 1")
    ],
    "sqlalchemy": lambda: select_orders(engine),
    "sqlalchemy with psycopg2": lambda: select_orders(engines["psycopg2"]),
    "fetch": lambda: queries.fetch(engine, 'SELECT title, %s FROM shop."Orders"', [Decimal("1.50")]),
}


def create():
    with connection.schema_editor() as editor:
        editor.create_model(Book)
        editor.execute("CREATE SCHEMA shop")
    ORDERS.create(engine)
    install()
    printed = datetime(2031, 3, 1, 5, 30, 0, 1000, UTC)
    Book.objects.create(id=1, title="Tea", price="19.90", printed=printed, meta={"a": [1]})
    Book.objects.create(id=2, title="ü", price=None, printed=printed, meta=[])
    with engine.begin() as transaction:
        transaction.execute(ORDERS.insert().values(id=1, title="Tea", customer=UUID(int=171), seal=b"\0\xff"))


def install():
    call_command("cached_queries", "install", stdout=sys.stderr)
    assert not any(it.problem for it in queries.install(engine))


def read():
    results = {}
    for label, select in READS.items():
        rows = []
        (outcome,) = queries.explain(lambda rows=rows, select=select: rows.extend(select())).outcomes
        results[label] = [outcome.reason or outcome.kind, repr(rows)]
    print(json.dumps(results))


def write():
    Book.objects.filter(id=1).update(title="Coffee")
    with engine.begin() as transaction:
        transaction.execute(ORDERS.update().values(title="Coffee"))


for action in ACTIONS:
    {"create": create, "install": install, "read": read, "write": write}[action]()
