"""Loaders in transactions of sites that need their own process: for the order of imports, or for other apps."""

import os
import subprocess
import sys

import pytest
from servers import PATIENCE

SITE = """
import sys
import django
from django.conf import settings

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[1]}},
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth", *sys.argv[3:]],
    CACHES={"default": {"BACKEND": "scatterhoard.django.ScatterhoardCache", "LOCATION": sys.argv[2]}},
)
django.setup()
from django.contrib.auth.models import Group
from django.db import connection, transaction

connection.cursor().execute("CREATE TABLE auth_group (id integer PRIMARY KEY, name text)")

def names():
    return [it.name for it in Group.objects.all()]
"""


@pytest.fixture
def run(node, name, tmp_path):
    def run(script, *apps):
        command = [sys.executable, "-c", f"{SITE}\nNAME = {name!r}\n{script}", tmp_path / "db", node.url(), *apps]
        variables = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
        subprocess.run(command, env=variables, check=True, timeout=PATIENCE)

    return run


def test_the_first_load_sees_the_transaction_of_another_thread(run):
    run("""
from asgiref.sync import async_to_sync, sync_to_async
from scatterhoard import AsyncCache

@AsyncCache(sys.argv[2], NAME).cached
async def groups():
    return await sync_to_async(names)()

with transaction.atomic():
    Group.objects.create(name="never committed")
    assert async_to_sync(groups)() == ["never committed"]
    transaction.set_rollback(True)
assert async_to_sync(groups)() == []
""")


def test_an_uncommitted_row_from_cachalot_is_not_stored(run):
    script = """
from django.core.cache import cache

with transaction.atomic():
    Group.objects.create(name="never committed")
    assert names() == cache.get_or_set(NAME, names) == ["never committed"]
    cache.get_or_set(NAME + "count", 0)
    transaction.set_rollback(True)
assert (cache.get(NAME), cache.get(NAME + "count")) == (None, 0)
"""
    run(script, "cachalot")
