"""The parts of `verify` and of periodic refreshes that only Python has. The shared scenarios test the rest."""

import asyncio
import contextvars
import functools
import math
import os
import subprocess
import sys
import textwrap
import threading
from datetime import datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest
from asgiref.sync import async_to_sync, sync_to_async
from blog_models import Author, Post
from conftest import PATIENT
from django.db import connections, transaction
from django.utils import timezone, translation
from loads import near_hit
from servers import PATIENCE, until

from scatterhoard import AsyncCache, Cache, Refresh
from scatterhoard._values.compare import have_same_content
from scatterhoard.django import ScatterhoardCache

VERIFY = {"verify": 1, "verify_delay": 0.01, "verify_concurrency": 100, **PATIENT}
OFTEN = Refresh(0.01, idle=PATIENCE)

tenant = contextvars.ContextVar("tenant")


class Plain:
    def __init__(self, part):
        self.part, self.cycle = part, [self]


def rows(title, limit, replica=None):
    query = Post.objects.filter(likes__lt=limit)
    query._result_cache = [Post(pk=1, title=title)]
    query[0]._state.db = replica
    return query


@pytest.mark.parametrize(
    ("value", "same", "other"),
    [
        ({"a": 1, "b": [math.nan]}, {"b": [float("nan")], "a": 1.0}, {"a": True, "b": [math.nan]}),
        ({0, 8}, {8, 0}, {0, 8, 9}),
        ({Plain(1), Plain(2)}, {Plain(2), Plain(1)}, {Plain(1), Plain(3)}),
        ([Decimal("NaN")] * 2, [Decimal("NaN"), Decimal("NaN")], [Decimal("NaN"), Decimal(1)]),
        (Plain(len), Plain(len), Plain(max)),
        (rows("tea", 1), rows("tea", 2), rows("coffee", 1)),
        (rows("tea", 1, "east"), rows("tea", 1, "west"), rows("coffee", 1, "east")),
        [Post(author=Author(pk=1, fans=fans)) for fans in (1, 1, 2)],
        [datetime(2030, 1, day, tzinfo=ZoneInfo("Asia/Tokyo")) for day in (1, 1, 2)],
    ],
)
def test_values_are_compared_by_their_content(value, same, other):
    assert have_same_content(value, same) and not have_same_content(value, other)


@pytest.mark.parametrize("near_bytes", [0, 1 << 20])
@pytest.mark.parametrize("way", ["function", "async function", "backend"])
def test_decorators_and_the_backend_find_a_missing_invalidation(node, name, loop, caplog, way, near_bytes):
    source, options = ["old"], {"name": name, "near_bytes": near_bytes, "max_staleness": PATIENCE, **VERIFY}

    async def select():
        return source[0]

    if way == "backend":
        cache = ScatterhoardCache(node.url(), {"OPTIONS": options})
    else:
        cache = (Cache if way == "function" else AsyncCache)(node.url(), **options)
        function = cache.cached(name="title")((lambda: source[0]) if way == "function" else select)
    read = {
        "function": lambda: function(),
        "async function": lambda: asyncio.run_coroutine_threadsafe(function(), loop).result(),
        "backend": lambda: cache.get_or_set("title", lambda: source[0]),
    }[way]
    assert read() == read() == "old"
    until(lambda: cache.stats().verifications)
    source[0] = "new"
    assert read() == "old"
    until(lambda: cache.stats().mismatches)
    (message,) = [it for it in caplog.messages if name in it]
    assert ("a value" if way == "backend" else "a result of title") in message
    assert (cache.stats().loads, cache.stats().near_hits) == (1, near_bytes > 0)


def test_a_verifying_loader_has_the_variables_and_arguments_of_its_call(node, name):
    cache, may_load, seen = Cache(node.url(), name, **VERIFY), threading.Event(), []

    @cache.cached
    def select(ids):
        return may_load.wait(PATIENCE) and seen.append((tenant.get(), *ids))

    for _ in range(2):
        may_load.clear() if seen else may_load.set()
        for number in range(2):
            tenant.set(f"tenant {number}")
            cache.get_or_load(number, lambda: may_load.wait(PATIENCE) and select.__wrapped__([number]))  # noqa: B023
        select(ids := [7])
        ids.clear()
    may_load.set()
    until(lambda: cache.stats().verifications == 3)
    assert sorted(seen[3:]) == seen[:3]


def test_an_entry_without_a_deadline_must_differ_twice(connect):
    cache, results = connect(ttl=math.inf, **VERIFY | {"verify_concurrency": 1}), iter(["changed", "cached"])
    cache.set_many({1: "cached", 2: "cached"})
    cache.get_or_load(1, lambda: next(results))
    until(lambda: cache.get_or_load(2, lambda: "cached") and cache.stats().verifications > 1)
    assert (list(results), cache.stats().mismatches) == ([], 0)
    until(lambda: cache.get_or_load(2, lambda: "changed") and cache.stats().mismatches)


def test_an_entry_that_was_stored_again_during_the_load_is_no_mismatch(node, name):
    async def verify():
        async with AsyncCache(node.url(), name, **VERIFY) as cache:

            async def load(keys):
                # The source has changed back after it was read.
                await cache.set("restored", "old", ttl=1e6)
                return dict.fromkeys(keys, "new")

            await cache.set_many({"restored": "old", "forgotten": "old"})
            await cache.get_or_load_many(["restored", "forgotten"], load)
            await asyncio.to_thread(until, lambda: cache.stats().mismatches)
            return cache.stats().mismatches

    assert asyncio.run(verify()) == 1


def test_constants_of_the_backend_and_hits_inside_a_verification_are_not_verified(node, name):
    cache = ScatterhoardCache(node.url(), {"OPTIONS": {"name": name, "near_bytes": 1 << 20, **VERIFY}})
    cache.set("count", 5)
    near_hit(cache, lambda: cache.get_or_set("count", 0))

    def load():
        return cache.get_or_set("count", load)

    assert load() == 5
    until(lambda: cache.stats().verifications)
    assert (cache.get("missing"), cache.stats().verifications) == (None, 1)


@pytest.fixture
def database(monkeypatch, tmp_path, name):
    """The alias of a database with one number."""
    monkeypatch.setitem(connections.settings, name, connections.settings["default"] | {"NAME": tmp_path / "db"})
    connections[name].cursor().execute("CREATE TABLE numbers AS SELECT 1 AS number")
    yield name
    connections[name].close()


def select_number(alias):
    with connections[alias].cursor() as cursor:
        return cursor.execute("SELECT number FROM numbers").fetchone()[0]


def test_a_hit_in_a_transaction_is_verified_after_the_commit(node, name, database):
    cache, seen = Cache(node.url(), name, **VERIFY | {"verify_delay": PATIENCE}), []
    with transaction.atomic(database):
        connections[database].cursor().execute("UPDATE numbers SET number = 2")
        cache.set(1, 2)
        cache.get_or_load(1, lambda: seen.append(select_number(database)) or 2)
        # Time for a loader that would not wait.
        assert [cache.get(1) for _ in range(50)] == [2] * 50
    assert until(lambda: seen) == [2]


@pytest.mark.parametrize("kind", [Cache, AsyncCache])
@pytest.mark.parametrize("job", ["verify", "refresh"])
def test_a_loader_in_the_background_has_the_locale_of_django_and_its_own_connection(node, name, database, kind, job):
    cache, own, seen = kind(node.url(), name, **VERIFY | {"verify": job == "verify"}), connections[database], []

    def load():
        number = select_number(database)
        if connections[database] is not own:
            seen.append((connections[database], translation.get_language(), timezone.get_current_timezone_name()))
        return number

    def read(loader):
        return cache.get_or_load(1, loader) if job == "verify" else cache.get_or_load_refreshed(1, OFTEN, loader)

    def is_closed():
        return seen and seen[0][0].connection is None

    async def view():
        async with cache:
            assert await read(sync_to_async(load)) == await read(sync_to_async(load))
            await asyncio.to_thread(until, is_closed)

    with translation.override("de"), timezone.override("Asia/Tokyo"):
        if kind is AsyncCache:
            async_to_sync(view)()
        else:
            with cache:
                assert read(load) == read(load) and until(is_closed)
    assert seen[0][1:] == ("de", "Asia/Tokyo") and own.connection is not None


LOOPS = {
    "module": "for id in 1, 2: read(id, lambda: select(id, source))",
    "no loop": "id = 1; read(id, lambda: select(id, source)); id = 2; read(id, lambda: select(id, source))",
    "derived": """
        def load(): return select(id, source)
        keys = [1, 2]
        while keys:
            id = key = keys.pop()
            read(key, lambda: load())""",
    "function": """
        def main():
            count = 0
            def load():
                nonlocal count
                count += 1
                return select(id, source)
            for id in 1, 2: read(id, functools.partial(lambda inner: inner(), inner=lambda: load()))
            until(lambda: count > 2)
        main()""",
    "nonlocal": """
        def main(own):
            def replace():
                nonlocal own
                own = "new"
            for id in 1, 2: read(id, lambda: select(id, own))
            replace()
        main("old")""",
}


def run_module(cache, program):
    names = {"select": lambda *row: list(row), "source": "old", "functools": functools, "until": until}
    names["read"] = lambda key, loader: cache.get_or_load_refreshed(key, OFTEN, loader, ttl=1000)
    exec(textwrap.dedent(program) + "\nid = 3; source = 'new'", names)


@pytest.mark.parametrize("kind", LOOPS)
def test_a_refresh_keeps_the_variables_of_its_key_and_follows_its_source(name, kind):
    with Cache("memory://", name) as cache:
        run_module(cache, LOOPS[kind])
        until(lambda: cache.get(1)[1] == cache.get(2)[1] == "new")
        assert (cache.get(1)[0], cache.get(2)[0]) == (1, 2)


def test_a_refresh_keeps_the_variables_inside_sync_to_async(name):
    async def refresh():
        async with AsyncCache("memory://", name) as cache:
            for key in 1, 2:
                await cache.get_or_load_refreshed(key, OFTEN, sync_to_async(lambda: seen.append(key) or 1))  # noqa: B023
            key, count = 3, len(seen)
            await asyncio.to_thread(until, lambda: len(seen) > count + 2)

    seen = []
    asyncio.run(refresh())
    assert set(seen) == {1, 2}


def test_a_loader_whose_variables_cannot_be_kept_is_not_refreshed(name, caplog):
    with Cache("memory://", name) as cache:
        run_module(cache, "def load(): global last; last = id; return id\nfor id in 1, 2: read(id, load)")
        assert not cache._core().refresher.registered and cache.get_many([1, 2]) == {1: 1, 2: 2}
    assert caplog.text.count("not refreshed") == 1


def test_failed_verifications_warn_once_with_the_type_of_the_error(name, caplog):
    cache, calls = Cache("memory://", name, **VERIFY | {"verify_concurrency": 1}), []
    cache.set(1, 1)
    until(lambda: cache.get_or_load(1, lambda: calls.append(1) or {}["secret"]) and len(calls) > 3)
    assert caplog.text.count("a verification failed: KeyError") == 1 and "secret" not in caplog.text


FORKING = """
import asyncio, os, time, scatterhoard

often = scatterhoard.Refresh(0.01, idle=1e6)
cache = scatterhoard.Cache("memory://", "c", verify=1)
cache.get_or_load_refreshed(1, often, lambda: 1)
if os.fork():
    assert os.wait()[1] == 0
cache.get_or_load_refreshed(1, often, lambda: 1)
while cache.stats().loads < 3:
    time.sleep(0.01)
cache.set(2, 2)
cache.get_or_load(2, lambda: time.sleep(1e6))
asyncio.run(scatterhoard.AsyncCache("memory://", "c", verify=1).get_or_load_refreshed(2, often, asyncio.Event().wait))
"""


def test_a_child_refreshes_too_and_no_loader_delays_the_end_of_a_program():
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    assert subprocess.check_output(command, env=environment, stderr=subprocess.STDOUT, timeout=PATIENCE) == b""
