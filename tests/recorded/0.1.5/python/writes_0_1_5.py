"""Operations of Django's `Writes` 0.1.5 for MySQL and MariaDB. `writes.commands` has them, without their random ids.

A queue compares the bytes of keys and groups. With another form, two releases would write one row out of order.

Recorded with: python writes_0_1_5.py redis://127.0.0.1:6379/1 > writes.commands
"""

import re
import sys
from datetime import UTC, datetime, timedelta
from uuid import UUID

import django
import pymysql
import redis
import scatterhoard.django
from django.conf import settings
from django.db import connections, models

URL = sys.argv[1]
# No operation connects to its database, so the versions are given.
SERVERS = {"default": "8.4.0", "mariadb": "10.11.6-MariaDB"}
pymysql.install_as_MySQLdb()
settings.configure(USE_TZ=True, DATABASES={it: {"ENGINE": "django.db.backends.mysql", "NAME": "a"} for it in SERVERS})
django.setup()
for alias, version in SERVERS.items():
    connections[alias].mysql_server_info = version

MOMENT = datetime(2031, 3, 1, 5, 30, 0, 1000, UTC)


class Visit(models.Model):
    id = models.UUIDField(primary_key=True, db_column="Key")
    at = models.DateTimeField()
    price = models.DecimalField(max_digits=6, decimal_places=2)
    views = models.IntegerField(default=0)
    length = models.DurationField(default=timedelta(seconds=90))
    is_first = models.BooleanField(default=True)
    meta = models.JSONField(default=dict)

    class Meta:
        app_label = "shop"
        db_table = "`shop`.`visits`"
        unique_together = (("price", "at"),)


with redis.Redis.from_url(URL, socket_timeout=60) as client, client.monitor() as monitor:
    for alias in SERVERS:
        writes = scatterhoard.django.Writes(URL, f"mysql_{alias}", using=alias, timeout=60)
        writes.add(writes.row(Visit, pk=UUID(int=171)).or_insert(at=MOMENT, price="19.9"), "views")
        writes.update(writes.row(Visit, at=MOMENT, price="19.90").with_group(17), {"meta": {"a": "ü"}})
    client.get("end")
    while not (line := monitor.connection.read_response().decode()).endswith('"end"'):
        if found := re.search(r'("HOARD.WRITE" .*) "ID" \S+ \S+(.*)', line):
            print(found[1] + found[2])
