"""Operations of `Writes` in the Python package 0.1.4. `writes.commands` has its commands, without their random ids.

A queue compares the bytes of keys and groups. With another form, two releases would write one row out of order.

Recorded with: python writes_0_1_4.py redis://127.0.0.1:6379/1 > writes.commands
"""

import re
import sys
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from uuid import UUID

import django
import redis
import scatterhoard.django
from django.conf import settings
from django.db import models
from scatterhoard import Json, Table, Writes

URL = sys.argv[1]
# No operation connects to its database.
ENGINES = {"default": "django.db.backends.sqlite3", "postgres": "django.db.backends.postgresql"}
settings.configure(USE_TZ=True, DATABASES={alias: {"ENGINE": it, "NAME": ":memory:"} for alias, it in ENGINES.items()})
django.setup()

MOMENT = datetime(2031, 3, 1, 7, 30, 0, 1000, timezone(timedelta(hours=2)))
KEYS = {
    int: [17, "17", -(2**63)],
    str: ['ü"', 17],
    bytes: [b"\0\xff"],
    bool: [True],
    UUID: [UUID(int=171), UUID(int=171).hex.upper()],
    Decimal: [Decimal("19.90"), Decimal("1E+2")],
    date: [MOMENT.date(), "2031-03-01"],
    time: [time(7, 30), MOMENT.time()],
    datetime: [MOMENT],
}
VALUES = [None, 0.5, MOMENT.replace(tzinfo=None), Json(None), [1], {"a": MOMENT}, *(it[0] for it in KEYS.values())]


class Visit(models.Model):
    id = models.UUIDField(primary_key=True, db_column="Key")
    at = models.DateTimeField()
    price = models.DecimalField(max_digits=6, decimal_places=2)
    views = models.IntegerField(default=0)
    meta = models.JSONField(default=dict)

    class Meta:
        app_label = "shop"
        unique_together = (("price", "at"),)


def with_tables(writes):
    for kind, values in KEYS.items():
        for value in values:
            writes.delete(Table("keys", {"id": kind}, group=kind).row(value).with_group(value))
    row = Table("shop.daily", {"post": int, "day": date}).row(day="2031-03-01", post=17)
    for value in VALUES:
        writes.update(row, {"value": value})
    writes.add(row.or_insert(likes=0).with_group("17"), "likes")
    writes.mul(row, "likes", 2)
    writes.set(row, "likes", 3)
    writes.push(row, "tags", {"a": 1})
    writes.remove(row, "tags", "a")
    writes.clear(row, "tags")
    writes.set_member(row, "meta", "a", None)
    writes.remove_member(row, "meta", "a")
    writes.merge(row, "meta", {"b": [1]})
    writes.put(row, {"title": "Tea"})


def with_models(writes):
    writes.add(writes.row(Visit, pk=UUID(int=171)).or_insert(at=MOMENT, price="19.9"), "views")
    writes.update(writes.row(Visit, at=MOMENT, price="19.90").with_group(17), {"meta": {"a": 1}})


with redis.Redis.from_url(URL, socket_timeout=60) as client, client.monitor() as monitor:
    with_tables(Writes(URL, timeout=60))
    for alias in ENGINES:
        with_models(scatterhoard.django.Writes(URL, alias, using=alias, timeout=60))
    client.get("end")
    while not (line := monitor.connection.read_response().decode()).endswith('"end"'):
        if found := re.search(r'("HOARD.WRITE" .*) "ID" \S+ \S+(.*)', line):
            print(found[1] + found[2])
