"""The backend for Django. `django_suite.py` runs Django's own tests."""

import asyncio

import pytest
from conftest import PATIENT
from django.core.exceptions import ImproperlyConfigured
from loads import in_thread, near_hit, never
from servers import PATIENCE, until
from test_servers import RULES

from scatterhoard.django import ScatterhoardCache


@pytest.fixture(params=[0, 1], ids=["sharded", "unsharded"])
def backend(request, node, name):
    def backend(**options):
        options = {"name": name, "near_bytes": 1 << 20, "MAX_ENTRIES": 9, **PATIENT, **options}
        return ScatterhoardCache(f"{node.url(request.param)}, {node.url(request.param)}", {"OPTIONS": options})

    return backend


def test_any_value_is_stored_including_none(backend):
    cache, values = backend(), {"none": None, "int": -7, "big": 2**70, "bool": True, "text": "7", "set": {1}}
    assert cache.set_many(values) == []
    assert repr(near_hit(cache, lambda: cache.get_many([*values, "missing"]))) == repr(values)
    assert (cache.get("none", 1), cache.get("missing", 1), "none" in cache) == (None, 1, True)
    assert (cache.get_or_set("none", never), cache.add("none", 1), cache.add("new", 1)) == (None, False, True)
    cache.clear()
    assert cache.get_many(values) == {}


def test_timeouts_are_those_of_django(backend):
    cache = backend()
    cache.set_many({"a": 1, "b": 1, "c": 1}, None)
    cache.set("a", 2, 0)
    touched = [cache.touch("b", None), cache.touch("b", 0.01), cache.touch("c", -1), cache.touch("missing", None)]
    assert touched == [True, True, True, False]
    assert (cache.add("d", 1, 0), cache.get_or_set("e", 1, 0)) == (True, 1)
    until(lambda: cache.get_many(list("abcde")) == {})


def test_increments_are_atomic_and_exact(backend):
    cache = backend()
    cache.set_many({"count": 2**62, "text": "1"})
    calls = [in_thread(backend(lease=100 + it).incr, "count") for it in range(8)]
    assert sorted(call.result(PATIENCE) - 2**62 for call in calls) == list(range(1, 9))
    assert asyncio.run(cache.adecr("count", 2**62)) == cache.get("count") == 8
    with pytest.raises(ValueError, match="not found"):
        cache.incr("missing")
    with pytest.raises(TypeError, match="integers"):
        cache.incr("text")


def test_get_or_set_loads_once(backend):
    calls, may_end = [], []

    def load():
        calls.append(1)
        return until(lambda: may_end) and "value"

    results = [in_thread(backend(lease=100 + it % 2).get_or_set, "key", load) for it in range(6)]
    results.append(in_thread(asyncio.run, backend().aget_or_set("key", load)))
    may_end.append(until(lambda: calls))
    assert ([it.result(PATIENCE) for it in results], calls) == (["value"] * 7, [1])


def test_get_or_set_returns_the_value_that_another_caller_has_stored_meanwhile(backend):
    cache, other = backend(), backend(lease=100)
    assert cache.get_or_set("added", lambda: other.add("added", "first") and "second") == "first"
    assert cache.get_or_set("deleted", lambda: other.delete("deleted") or "loaded") == "loaded"


def test_the_backends_of_all_threads_share_one_near_cache(backend):
    one, other = backend(max_staleness=PATIENCE), backend(max_staleness=PATIENCE)
    one.set("key", "old")
    near_hit(other, lambda: other.get("key"))
    one.set("key", "new")
    assert other.get("key") == "new"


def test_a_user_needs_only_the_documented_rules(node, client, name):
    rules = f"{RULES} +exists +persist +pexpire +eval +incrby +get (+hoard.invalidate ~*)"
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", f"~{name}:*", *rules.split())
    cache = ScatterhoardCache(f"redis://{name}:pass@127.0.0.1:{node.port}", {"OPTIONS": {"name": name, **PATIENT}})
    assert [cache.add("a", 1), cache.touch("a", None), cache.touch("a"), cache.incr("a")] == [True, True, True, 2]
    cache.clear()


def test_an_unknown_option_is_named(backend):
    with pytest.raises(ImproperlyConfigured, match="CLIENT_CLASS; there are name, soft_ttl,"):
        backend(CLIENT_CLASS="x")
