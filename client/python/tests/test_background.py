"""The parts of `verify` and of periodic refreshes that only Python has. The shared scenarios test the rest."""

import asyncio
import contextvars
import functools
import inspect
import math
import os
import subprocess
import sys
import threading
import time
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import flask
import pytest
from asgiref.local import Local
from asgiref.sync import async_to_sync, sync_to_async
from blog_models import Author, Post
from conftest import PATIENT
from django.db import connections, transaction
from django.utils import timezone, translation
from loads import near_hit, never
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

    async def load_async():
        return await sync_to_async(load)()

    select = cache.cached(refresh=OFTEN)(load if kind is Cache else load_async)

    def read(loader):
        return cache.get_or_load(1, loader) if job == "verify" else select()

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


@pytest.fixture(params=[Cache, AsyncCache])
def refreshed(request, node, name, loop):
    """Decorates plain functions for either kind of cache. Their calls block."""
    cache = request.param(node.url(), name, near_bytes=1 << 20, **PATIENT)

    def wait(work):
        return asyncio.run_coroutine_threadsafe(work, loop).result(PATIENCE)

    def decorate(function, **options):
        options = {"refresh": OFTEN, "name": "f", **options}
        if request.param is Cache:
            return cache.cached(**options)(function)

        async def load(*args, **kwargs):
            return await asyncio.to_thread(function, *args, **kwargs)

        load.__signature__ = inspect.signature(function)
        call = cache.cached(**options)(load)
        return functools.wraps(call)(lambda *args, **kwargs: wait(call(*args, **kwargs)))

    yield decorate
    cache.close() if request.param is Cache else wait(cache.aclose())


@pytest.mark.parametrize("key", [None, lambda params: params["to"]])
def test_refreshes_have_their_own_copies_of_the_arguments_and_the_first_context(refreshed, key):
    source, seen, params = ["old"], set(), {}

    def select(params):
        row = params.pop("to"), tenant.get(), source[0]
        return seen.add(row) or row

    rate = refreshed(select, key=key)
    for params["to"] in "USD", "JPY":
        tenant.set(params["to"].lower())
        assert rate(params) == (params["to"], tenant.get(), "old")
    source[0] = "new"
    until(lambda: len(seen) >= 4)
    assert seen == {(it, it.lower(), age) for it in ("USD", "JPY") for age in ("old", "new")}


def test_refreshes_follow_the_order_of_the_last_call(refreshed):
    seen = []
    first = refreshed(lambda columns: seen.append(name := next(iter(columns))) or name)
    assert (first({"a": 1, "b": 1}), first({"b": 1, "a": 1})) == ("a", "b")
    until(lambda: seen[-3:] == ["b"] * 3)


def test_a_refresh_copies_only_the_objects_that_form_its_key(refreshed):
    source, query, seen = SimpleNamespace(rate="old", lock=threading.Lock()), SimpleNamespace(to="USD"), []
    rate = refreshed(lambda source, query: seen.append((query.to, source.rate)) or 1, key=lambda _, query: query.to)
    rate(source, query=query)
    query.to, source.rate = "JPY", "new"
    until(lambda: ("USD", "new") in seen)
    query.lock = source.lock
    with pytest.raises(TypeError, match="cannot copy an argument"):
        rate(source, query)


def test_the_first_call_lacks_what_its_refreshes_lack(node, name):
    own, shared, seen = threading.local(), Local(), []
    with Cache(node.url(), name, **PATIENT) as cache:

        def tenants():
            return seen.append((getattr(own, "id", None), getattr(shared, "id", None), tenant.get())) or seen[-1]

        own.id = shared.id = "acme"
        tenant.set("acme")
        assert cache.cached(refresh=OFTEN)(tenants)() == (None, None, "acme")
        until(lambda: len(seen) > 2)
        assert set(seen) == {(None, None, "acme")}
        assert cache.cached(name="plain")(tenants)() == ("acme", "acme", "acme")


def test_a_refreshed_function_raises_its_errors_and_may_call_itself(refreshed):
    depths = iter(range(2))
    select = refreshed(lambda id: 1 / id if next(depths, 1) else select(id) + 1, refresh=1000)
    assert select(1) == 2
    with pytest.raises(ZeroDivisionError):
        select(0)


def test_no_caller_waits_for_a_refresh_and_a_function_stops_them(refreshed):
    may_end, calls = threading.Event(), []
    select = refreshed(lambda id: calls.append(id) or len(calls) == 1 or may_end.wait(PATIENCE))
    assert select(1) and until(lambda: len(calls) > 1) and select(1) and len(calls) == 2
    select.stop_refreshing(id=1)
    may_end.set()
    time.sleep(0.2)
    assert len(calls) <= 3


@pytest.mark.parametrize("written", ["set", None])
def test_refreshes_continue_after_a_set(connect, refreshed, written):
    other, source = connect(), ["old"]
    assert refreshed(lambda: source[0])() == "old"
    other.set("f:", written, ttl=None)
    source[0] = "new"
    until(lambda: other.get("f:") == "new")


@pytest.mark.parametrize("written", ["set", None])
def test_a_read_after_the_period_reloads_also_the_value_of_a_set(connect, written):
    cache = connect(near_bytes=1 << 20)
    cache.set(1, written, ttl=None)
    near_hit(cache, lambda: cache.get(1))
    assert cache.get_or_load_refreshed(1, OFTEN, never) == written
    time.sleep(0.02)
    # The read that removes "not found" still returns it.
    assert written or cache.get_or_load_refreshed(1, OFTEN, never) is None
    assert cache.get_or_load_refreshed(1, OFTEN, lambda: "new") == "new"


def test_a_value_from_set_keeps_its_tags_during_its_refresh(connect, refreshed, name):
    other, is_loading, may_end = connect(), threading.Event(), threading.Event()
    other.set("f:", "set", ttl=None, tags=[name])
    select = refreshed(lambda: is_loading.set() or may_end.wait(PATIENCE))
    assert select() == "set" and is_loading.wait(PATIENCE)
    select.stop_refreshing()
    other.invalidate_tag(name)
    assert other.get("f:") is None
    may_end.set()
    time.sleep(0.1)
    assert other.get("f:") is None


def test_a_refresh_stores_nothing_if_an_object_in_its_context_has_changed_the_key(connect, refreshed, caplog):
    tenant.set(state := {"id": "acme"})
    rows = refreshed(lambda: tenant.get()["id"], key=lambda: tenant.get()["id"])
    assert rows() == "acme"
    state["id"] = "globex"
    until(lambda: "its refreshes end" in caplog.text)
    assert connect().get('f:"acme"') == "acme"


def test_a_key_from_a_thread_local_is_not_cached(node, name, caplog):
    local = threading.local()

    async def select():
        # Like other tasks of the loop.
        own, local.id = local.id, "globex"
        row = await asyncio.sleep(0, local.id)
        local.id = own
        return row

    async def read():
        async with AsyncCache(node.url(), name, **PATIENT) as cache:
            await cache.cached(refresh=OFTEN, key=lambda: local.id, name="f")(select)()

    local.id = "acme"
    asyncio.run(read())
    with Cache(node.url(), name, **PATIENT) as cache:
        assert cache.cached(refresh=OFTEN, key=lambda: local.id, name="g")(lambda: local.id)() == "acme"
        assert cache.get_many(['f:"acme"', 'g:"acme"']) == {} and "thread-local" in caplog.text


@pytest.mark.parametrize("way", ["here", "elsewhere", "tag"])
def test_a_refresh_does_not_undo_an_invalidation_with_outdated_arguments(node, refreshed, name, way):
    seen, options = [], {"key": lambda user: user.id, "tags": [name]}

    def role(user):
        return seen.append(user.role) or user.role

    with Cache(node.url(), name, **PATIENT) as other:
        here, guest = refreshed(role, **options), SimpleNamespace(id=1, role="guest")
        caller = here if way == "here" else other.cached(name="f", soft_ttl=OFTEN.every, **options)(role)
        assert here(SimpleNamespace(id=1, role="admin")) == "admin" and until(lambda: len(seen) > 2)
        other.invalidate_tag(name) if way == "tag" else other.delete("f:1")
        until(lambda: caller(guest) == "guest")
        time.sleep(0.2)
        assert other.get("f:1") == "guest"
    count = len(seen)
    until(lambda: here(guest) == "guest" and len(seen) > count + 3)


def test_a_running_refresh_does_not_undo_close(name):
    cache, may_end, runs, loads = Cache("memory://", name), threading.Event(), [], []
    inner = cache.cached(refresh=OFTEN, name="inner")(lambda: loads.append(1) or 1)

    @cache.cached(refresh=OFTEN)
    def outer():
        return runs.append(1) or len(runs) == 1 or (may_end.wait(PATIENCE) and inner())

    assert outer() and until(lambda: len(runs) > 1)
    cache.close()
    may_end.set()
    until(lambda: loads)
    time.sleep(0.2)
    assert loads == [1]


def test_a_closure_runs_only_for_its_caller(name):
    with Cache("memory://", name) as cache:
        threads = []
        for _ in range(2):
            cache.get_or_load_refreshed(1, OFTEN, lambda: threads.append(threading.current_thread()) or 1)
            time.sleep(0.1)
    assert threads == [threading.current_thread()] * 2


@pytest.mark.parametrize(("options", "message"), [({"refresh": 0}, "refresh must be"), ({"soft_ttl": 1}, "only one")])
def test_a_bad_period_is_named(refreshed, options, message):
    with pytest.raises(ValueError, match=message):
        refreshed(never, **options)


@dataclass
class Connection:
    is_open: bool = True

    def close(self):
        self.is_open = False


@pytest.mark.parametrize("job", ["verify", "refresh"])
def test_a_loader_in_the_background_has_its_own_context_of_flask(name, job):
    app, cache, opened = flask.Flask(name), Cache("memory://", name, **VERIFY | {"verify": job == "verify"}), []

    def database():
        if "database" not in flask.g:
            flask.g.database = Connection()
            opened.append((flask.g.database, flask.g.shop))
        return flask.g.database

    @app.teardown_appcontext
    def release(_):
        flask.g.pop("database", Connection()).close()
        flask.g.pop("cart", []).clear()

    select = cache.cached(name="f", refresh=OFTEN if job == "refresh" else None)(lambda: database().is_open)
    with cache, app.app_context():
        flask.g.shop, flask.g.cart = "acme", ["tea"]
        assert database() and select() and select()
        until(lambda: len(opened) > 1 and not opened[1][0].is_open)
        assert (database().is_open, flask.g.cart, opened[1][1]) == (True, ["tea"], "acme")


def test_failed_verifications_warn_once_with_the_type_of_the_error(name, caplog):
    cache, calls = Cache("memory://", name, **VERIFY | {"verify_concurrency": 1}), []
    cache.set(1, 1)
    until(lambda: cache.get_or_load(1, lambda: calls.append(1) or {}["secret"]) and len(calls) > 3)
    assert caplog.text.count("a verification failed: KeyError") == 1 and "secret" not in caplog.text


FORKING = """
import asyncio, os, time, scatterhoard

often = scatterhoard.Refresh(0.01, idle=1e6)
cache = scatterhoard.Cache("memory://", "c", verify=1)
one = cache.cached(name="one", refresh=often)(lambda: 1)
one()
if os.fork():
    assert os.wait()[1] == 0
one()
while cache.stats().loads < 3:
    time.sleep(0.01)
cache.set(2, 2)
cache.get_or_load(2, lambda: time.sleep(1e6))
cache.set("two:", 2)

@scatterhoard.AsyncCache("memory://", "c", verify=1).cached(name="two", refresh=often)
async def two():
    await asyncio.Event().wait()

asyncio.run(two())
"""


def test_a_child_refreshes_too_and_no_loader_delays_the_end_of_a_program():
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING]
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    assert subprocess.check_output(command, env=environment, stderr=subprocess.STDOUT, timeout=PATIENCE) == b""
