"""The backend for Django. `django_suite.py` runs Django's own tests."""

import asyncio
import os
import threading
import time
from datetime import timedelta
from types import SimpleNamespace

import pytest
from asgiref.sync import sync_to_async
from conftest import PATIENT
from django.core.exceptions import ImproperlyConfigured
from loads import in_thread, near_hit, never
from redis.exceptions import LockError, LockNotOwnedError
from servers import PATIENCE, Node, until
from test_servers import RULES

from scatterhoard import InDoubt, NotDone, Unavailable
from scatterhoard.django import ScatterhoardCache


@pytest.fixture(params=[0, 1], ids=["sharded", "unsharded"])
def backend(request, node, name):
    def backend(prefix="", **options):
        options = {"name": name, "near_bytes": 1 << 20, "MAX_ENTRIES": 9, **PATIENT, **options}
        return ScatterhoardCache(
            f"{node.url(request.param)}, {node.url(request.param)}", {"KEY_PREFIX": prefix, "OPTIONS": options}
        )

    return backend


def test_any_value_is_stored_including_none(backend):
    cache, values = backend(), {"none": None, "int": -7, "big": 2**70, "bool": True, "text": "7", "set": {1}}
    assert cache.set_many(values) == []
    assert repr(near_hit(cache, lambda: cache.get_many([*values, "missing"]))) == repr(values)
    assert (cache.get("none", 1), cache.get("missing", 1), "none" in cache) == (None, 1, True)
    assert (cache.get_or_set("none", never), cache.add("none", 1), cache.add("new", 1)) == (None, False, True)
    cache.clear()
    assert cache.get_many(values) == {}


def test_the_sharded_database_of_a_standalone_node_serves_a_cache(tmp_path, request):
    node = Node(tmp_path, 4, "--any-key-database-0", "unsharded", "--sharded-database", "1", "--partitions", "4")
    request.addfinalizer(node.kill)
    until(node.is_ready)
    cache = ScatterhoardCache(node.url(1), {"OPTIONS": {"near_bytes": 1 << 20, **PATIENT}})
    values = {"a": 1, "b": 2, "c": 3}
    assert cache.set_many(values) == []
    assert near_hit(cache, lambda: cache.get_many(values)) == values
    with node.client(1) as client:
        client.flushdb()
    until(lambda: cache.get_many(values) == {})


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
    with cache.lock("lock", timeout=600) as lock:
        assert lock.owned() and lock.reacquire() and cache.ttl("a") and cache.delete_pattern("b*") == 0
        client.execute_command("ACL", "SETUSER", name, "+scan", "+getrange", "+pttl")
        assert (lock.extend(1), cache.keys("?"), cache.delete_pattern("?")) == (True, ["a"], 1)
    cache.clear()


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"SERIALIZER": "x"}, "SERIALIZER; there are name, soft_ttl,"),
        ({"CLIENT_CLASS": "django_redis.client.HerdClient"}, "CLIENT_CLASS must be"),
        ({"SOCKET_TIMEOUT": "5"}, "SOCKET_TIMEOUT must be"),
    ],
)
def test_an_option_that_has_no_meaning_is_named(backend, options, message):
    with pytest.raises(ImproperlyConfigured, match=message):
        backend(**options)


def test_the_usual_options_of_django_redis_also_apply_to_a_raw_client(relay, name):
    options = {"CLIENT_CLASS": "django_redis.client.DefaultClient", "SOCKET_TIMEOUT": 80, "SOCKET_CONNECT_TIMEOUT": 70}
    cache, other = (ScatterhoardCache(relay.url, {"OPTIONS": {"name": name, **options, **PATIENT}}) for _ in "ab")
    client = cache.client.get_client(True)
    assert cache.set("key", 1) and client.exists(cache._name("key", None))
    assert client is other.client.get_client(write=False) is cache._client
    arguments = client.connection_pool.connection_kwargs
    assert (arguments["socket_timeout"], arguments["socket_connect_timeout"]) == (80, 70)


def test_a_call_fails_after_the_socket_timeout(relay, name):
    relay.hold_after = b"HOARD.GET"
    cache = ScatterhoardCache(relay.url, {"OPTIONS": {"name": name, **PATIENT, "SOCKET_TIMEOUT": 0.1}})
    assert isinstance(in_thread(cache.get, "key").exception(PATIENCE), NotDone)


@pytest.mark.parametrize("is_memory", [False, True])
def test_set_has_the_conditions_of_django_redis(backend, name, is_memory):
    cache = ScatterhoardCache("memory://", {"OPTIONS": {"name": name}}) if is_memory else backend()
    assert [cache.set("k", 1, xx=True), cache.set("k", 2, nx=True), cache.set("k", 3, nx=True)] == [False, True, False]
    assert not cache.set("k", 4, 0, nx=True) and not asyncio.run(cache.aset("k", 5, nx=True)) and cache.get("k") == 2
    assert (cache.set("k", 6, None, xx=True), cache.get("k"), cache.ttl("k")) == (True, 6, None)


def test_each_call_that_stores_takes_tags(backend, name):
    async def store():
        await cache.aset("f", 1, tags=tags)
        await cache.aset_many({"g": 1}, tags=tags)
        await cache.aadd("h", 1, tags=tags)
        await cache.aget_or_set("i", 1, tags=tags)

    cache, tags = backend(), [name]
    for invalidate in cache.invalidate_tag, lambda it: asyncio.run(cache.ainvalidate_tag(it)):
        cache.set_many({"kept": 1, "e": 1})
        cache.set("a", 1, tags=iter(tags))
        cache.set_many({"b": 1}, tags=tags)
        assert cache.set("c", 1, nx=True, tags=tags) and cache.set("e", 1, xx=True, tags=tags)
        assert cache.get_or_set("d", lambda: 1, tags=tags) and cache.incr("a") and cache.touch("b")
        cache.set("j", 1, version=0)
        cache.incr_version("j", version=0, tags=tags)
        asyncio.run(store())
        assert len(near_hit(cache, lambda: cache.get_many("abcdefghij"))) == 10
        invalidate(name)
        assert cache.get_many([*"abcdefghij", "kept"]) == {"kept": 1}


def test_times_to_live_are_read_and_changed(backend):
    cache = backend()
    cache.set("key", 1, 1000)
    assert 800 < cache.ttl("key") <= 1000
    assert [cache.persist("key"), cache.persist("key"), cache.ttl("key")] == [True, False, None]
    assert [cache.ttl("missing"), cache.persist("missing"), cache.expire("missing", 9)] == [0, False, False]
    assert cache.expire("key", timedelta(seconds=500)) and 300 < cache.ttl("key") <= 500
    assert cache.pexpire("key", 300_000) and 100_000 < cache.pttl("key") <= 300_000
    assert cache.expire_at("key", int(time.time()) - 1) and "key" not in cache


def test_a_lock_has_one_owner(backend):
    cache = backend()
    other = cache.lock("job", blocking_timeout=0.02, sleep=0.01)
    with cache.lock("job", timeout=1000) as lock:
        assert (other.acquire(), other.locked(), other.owned(), lock.owned()) == (False, True, False, True)
        assert lock.extend(1000) and cache.ttl("job") > 1000 and lock.reacquire() and cache.ttl("job") <= 1000
        for call in other.__enter__, other.release, in_thread(lock.release).result:
            with pytest.raises(LockError):
                call()
    with pytest.raises(LockNotOwnedError), cache.lock("job", timeout=0.01):
        assert other.acquire(blocking_timeout=PATIENCE)
    assert other.owned()


@pytest.mark.parametrize(
    ("pattern", "found"),
    [
        ("*", "a* a:1 ab b:1"),
        ("a*", "a* a:1 ab"),
        ("*:1", "a:1 b:1"),
        ("[^b-c]?", "a* ab"),
        (r"a\**", "a*"),
        ("[]", ""),
    ],
)
def test_patterns_stay_within_the_name_the_prefix_and_the_version(backend, name, pattern, found):
    values = dict.fromkeys(["a*", "a:1", "ab", "b:1"], 1)
    cache, *others = backend("p*", name=f"{name}?"), backend("px", name=f"{name}?"), backend("p*", name=f"{name}x")
    for it in cache, *others:
        it.set_many(values)
    cache.set_many(values, version=2)
    near_hit(cache, lambda: cache.get_many(values))
    assert (sorted(cache.keys(pattern)), cache.delete_pattern(pattern)) == (found.split(), len(found.split()))
    assert cache.get_many(values).keys() == values.keys() - found.split()
    assert [cache.get_many(values, version=2), *(it.get_many(values) for it in others)] == [values] * 3


def test_a_pattern_covers_many_keys_and_running_loads(backend):
    cache, other = backend(), backend(lease=100)
    cache.set_many({f"{number}x": 1 for number in range(1200)})
    assert len(cache.keys("*x")) == cache.delete_pattern("*x") == 1200
    cache.get_or_set("own", lambda: cache.delete_pattern("*n"))
    cache.get_or_set("other", lambda: other.delete_pattern("ot*"))
    assert cache.keys("*") == []


def test_a_key_with_a_late_load_is_missing(backend):
    cache = backend(lease=0.3)

    def load():
        time.sleep(0.3)
        seen = ["key" in cache, cache.ttl("key"), cache.touch("key"), cache.persist("key"), cache.keys("*")]
        with pytest.raises(ValueError, match="not found"):
            cache.incr("key")
        assert not any(seen) and cache.add("key", "added")

    assert cache.get_or_set("key", load) == "added"


def test_ignored_errors_grant_nothing_and_lose_no_invalidation(relay, node, name):
    options = {"name": name, "pending_invalidations_max": 8, **PATIENT}
    cache = ScatterhoardCache(relay.url, {"OPTIONS": options | {"IGNORE_EXCEPTIONS": True}})
    cache.set_many(dict.fromkeys(["deleted", "matched", "prefixed", "replaced", "kept"], "old"))
    relay.close()
    # With retries, it would take five times the patience.
    with pytest.raises(NotDone):
        in_thread(ScatterhoardCache(relay.url, {"OPTIONS": options}).get, "kept").result(PATIENCE)
    written = dict.fromkeys(["replaced", *"abcdefghij"], "new")
    assert (cache.get("kept", 7), cache.get_or_set("kept", 8), cache.set_many(written)) == (7, 8, list(written))
    assert not any(
        [cache.add("z", 1), cache.incr("z"), cache.touch("z"), cache.ttl("z"), cache.keys("*"), "z" in cache]
    )
    assert not any([cache.delete("deleted"), cache.delete_pattern("*tch*"), cache.delete_pattern("pre*")])
    with pytest.raises(Unavailable):
        cache.lock("job").acquire()
    relay.open()
    assert cache.get("matched") is None
    until(lambda: not cache.stats().pending_invalidations)
    assert ScatterhoardCache(node.url(), {"OPTIONS": options}).keys("*") == ["kept"]


def test_a_near_cache_for_sessions_or_cachalot_causes_a_warning(name, caplog, monkeypatch):
    caches = {alias: {"OPTIONS": {"name": name + alias, "near_bytes": 1}} for alias in ("default", "users", "pages")}
    site = SimpleNamespace(configured=True, CACHES=caches, INSTALLED_APPS=["cachalot"], SESSION_CACHE_ALIAS="users")
    site.SESSION_ENGINE = "django.contrib.sessions.backends.cache"
    monkeypatch.setattr("scatterhoard.django.settings", site)
    for params in [*caches.values()] * 2:
        ScatterhoardCache("localhost", params)
    first, second = caplog.messages
    assert "default: with near_bytes, cachalot" in first and "users: with near_bytes, sessions" in second


def test_a_pattern_covers_a_reload_whose_old_value_has_expired(backend):
    cache = backend(soft_ttl=0.001, near_bytes=0)
    cache.set("u:1:x", "old", 0.3)
    time.sleep(0.01)
    cache.get_or_set("u:1:x", lambda: (until(lambda: not cache.keys("*")), cache.delete_pattern("u:*:x")))
    assert "u:1:x" not in cache


def test_a_late_load_that_fails_leaves_no_key(backend):
    cache = backend(lease=0.3)
    with pytest.raises(ZeroDivisionError):
        cache.get_or_set("key", lambda: time.sleep(0.35) or 1 / 0)
    time.sleep(0.01)
    assert not cache.delete("key")


def test_a_late_load_blocks_no_lock(backend):
    cache = backend(lease=0.3)
    lock = cache.lock("key", blocking=False)
    cache.get_or_set("key", lambda: time.sleep(0.35) or lock.locked() or lock.acquire())
    assert lock.owned()


def test_a_lock_works_with_a_codec_that_adds_random_bytes(backend):
    codec = SimpleNamespace(encode=lambda it: os.urandom(8) + it.encode(), decode=lambda it: it[8:].decode())
    with backend(codec=codec).lock("job", timeout=1000) as lock:
        assert lock.owned() and lock.extend(1)
    assert not lock.locked()


def test_a_reload_does_not_undo_expire(backend):
    cache = backend(soft_ttl=0.001, near_bytes=0)
    cache.set("key", "old", 9000)
    time.sleep(0.01)
    cache.get_or_set("key", lambda: cache.expire("key", 500), 9000)
    assert 0 < cache.ttl("key") <= 500


def test_results_are_those_of_django_redis(backend):
    cache = backend()
    assert (cache.set("a", 1), asyncio.run(cache.aset("b", 1)), cache.set("c", 1, 0)) == (True, True, False)
    assert (cache.delete_many("ac"), asyncio.run(cache.adelete_many("ab")), cache.delete_many([])) == (1, 1, 0)
    assert (cache.incr("n", 2, ignore_key_check=True), asyncio.run(cache.aincr("n", ignore_key_check=True))) == (2, 3)
    assert (cache.incr_version("n"), cache.get("n"), cache.get("n", version=2), cache.ttl("n", 2)) == (2, None, 3, None)
    cache.set("t", None, 9000, version=2)
    assert asyncio.run(cache.adecr_version("t", version=2)) == 1 and cache.ttl("t") > 300
    with pytest.raises(ValueError, match="not found"):
        cache.incr_version("missing")


def test_the_global_setting_of_django_redis_ignores_errors(relay, name, monkeypatch):
    site = SimpleNamespace(configured=True, DJANGO_REDIS_IGNORE_EXCEPTIONS=True)
    monkeypatch.setattr("scatterhoard.django.settings", site)
    relay.close()
    assert ScatterhoardCache(relay.url, {"OPTIONS": {"name": name}}).get("a", 7) == 7
    with pytest.raises(NotDone):
        ScatterhoardCache(relay.url, {"OPTIONS": {"name": name, "IGNORE_EXCEPTIONS": False}}).get("a")


@pytest.mark.parametrize("token", [None, "task", b"task"])
def test_a_lock_is_handed_over_by_its_token(backend, token):
    salted = SimpleNamespace(encode=lambda it: os.urandom(8) + repr(it).encode(), decode=lambda it: eval(it[8:]))
    for cache in backend(), backend(codec=salted):
        first, second = cache.lock("job", timeout=1000), cache.lock("job", timeout=1000)
        assert first.local.token is None and first.acquire(token=token)
        with pytest.raises(LockNotOwnedError):
            second.do_release("another")
        second.do_release(first.local.token.decode())
        assert first.acquire(token=token, blocking=False)
        second.local.token = first.local.token
        assert second.owned() and second.do_extend(1, False) and second.do_reacquire()
        second.release()
        assert second.local.token is None and first.do_acquire("next") and not second.do_acquire("next")
        second.do_release(b"next")


def test_a_failed_release_is_completed_and_frees_no_other_owner(relay, node, name):
    cache, other = (ScatterhoardCache(it, {"OPTIONS": {"name": name, **PATIENT}}) for it in (relay.url, node.url()))
    own, lost = cache.lock("own"), cache.lock("lost")
    assert own.acquire() and lost.acquire() and other.lock("handed").acquire(token="task")
    relay.close()
    for release in own.release, lost.release, lambda: cache.lock("handed").do_release("task"):
        with pytest.raises(Unavailable):
            release()
    assert other.delete("lost") and other.lock("lost").acquire()
    relay.open()
    until(lambda: not cache.stats().pending_invalidations)
    assert other.keys("*") == ["lost"]
    own.release()
    with pytest.raises(LockError, match="not acquired"):
        own.release()


def test_an_acquisition_in_doubt_leaves_no_lock(relay, client, name):
    cache = ScatterhoardCache(relay.url, {"OPTIONS": {"name": name, **PATIENT}})
    lock, relay.hold_after = cache.lock("job"), b"HOARD.SET"
    attempt = in_thread(lock.acquire)
    until(lambda: client.exists(lock.name))
    relay.drop_connections()
    assert isinstance(attempt.exception(PATIENCE), InDoubt)
    relay.hold_after = None
    until(lambda: not client.exists(lock.name) and not cache.stats().pending_invalidations)


def test_a_cancelled_touch_keeps_the_value(name):
    async def main():
        busy = asyncio.create_task(sync_to_async(may_end.wait)(PATIENCE))
        await asyncio.sleep(0)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cache.atouch("session", 900), 0.005)
        may_end.set()
        await busy

    cache, may_end = ScatterhoardCache("memory://", {"OPTIONS": {"name": name}}), threading.Event()
    cache.set("session", "ada")
    asyncio.run(main())
    assert cache.get("session") == "ada"


@pytest.mark.parametrize("ends_loop", [False, True])
@pytest.mark.parametrize(
    "change",
    [
        *(("adelete", "k"), ("adelete_many", ["k"]), ("aclear",), ("atouch", "k", 0), ("aincr_version", "k")),
        *(("aset", "k", "new"), ("aset_many", {"k": "new"})),
    ],
)
def test_a_change_that_is_cancelled_while_its_thread_is_busy_removes_the_value_and_never_runs(name, change, ends_loop):
    async def main():
        busy = asyncio.create_task(sync_to_async(may_end.wait)(PATIENCE))
        await asyncio.sleep(0)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(getattr(cache, change[0])(*change[1:]), 0.005)
        if not ends_loop:
            assert cache.get("k") is None
            until(lambda: not cache.stats().pending_invalidations)
            cache.set("k", "later")
            may_end.set()
            await busy
            assert await cache.aget("k") == "later"

    cache, may_end = ScatterhoardCache("memory://", {"OPTIONS": {"name": name}}), threading.Event()
    cache.set("k", "old")
    asyncio.run(main())
    may_end.set()
    until(lambda: not cache.stats().pending_invalidations)
    assert cache.get("k") == (None if ends_loop else "later")


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.parametrize("stage", ["encoding", "connecting"])
def test_a_write_that_is_cancelled_in_its_thread_overtakes_nothing(relay, node, name, stage, is_deleted):
    def encode(value):
        reached.append(value)
        return until(lambda: stage != "encoding" or len(reached) > 1) and value.encode()

    async def main():
        task = asyncio.create_task(own.aset("k", "cancelled"))
        await asyncio.to_thread(until, lambda: reached if stage == "encoding" else b"HELLO" in relay.requests)
        task.cancel()
        await asyncio.wait([task])
        if is_deleted:
            other.delete("k")
        reached.append("released")
        relay.hold_after = None
        await sync_to_async(int)()

    options = {"OPTIONS": {"name": name, "codec": SimpleNamespace(encode=encode, decode=bytes.decode), **PATIENT}}
    own, other = (ScatterhoardCache(it, options) for it in (relay.url, [node.url(), relay.url]))
    reached, relay.hold_after = [], b"HELLO"
    asyncio.run(main())
    until(lambda: not own.stats().pending_invalidations)
    is_completed = stage == "connecting" and not is_deleted
    assert (other.get("k"), b"cancelled" in relay.requests) == (("cancelled", True) if is_completed else (None, False))
