"""Reads, writes and loads against one node."""

import random
import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from decimal import Decimal
from uuid import UUID

import pytest
from loads import HeldLoad, in_thread, near_hit, never, waiters_count
from servers import PATIENCE, until

from scatterhoard._loading.core import KEY_BYTES_MAX

NEAR = {"near_bytes": 1 << 20}


@dataclass
class User:
    name: str
    roles: list[str]


@pytest.mark.parametrize("database", [0, 1])
def test_values_are_set_read_and_deleted(connect, node, database):
    cache = connect(node.url(database), **NEAR)
    assert cache.get(1) is None
    cache.set(1, {"a": [1, 2]})
    assert near_hit(cache, lambda: cache.get(1)) == {"a": [1, 2]}
    assert connect(node.url(2)).get(1) is None
    cache.set(1, 0)
    assert cache.get(1) == 0
    assert (cache.delete(1), cache.delete(1), cache.get(1)) == (True, False, None)


def test_many_keys_exceed_one_batch(connect):
    cache, values = connect(**NEAR), {(number, "x"): number for number in range(600)}
    cache.set_many(values)
    assert cache.get_many([*values, (600, "x")]) == values
    assert cache.delete_many(values) == 600
    assert (cache.get_many(values), cache.get_many([]), cache.delete_many([])) == ({}, {}, 0)


def test_a_time_to_live_applies_to_both_levels(connect, client, name):
    cache = connect(ttl=1000, **NEAR)
    cache.set("default", 1)
    cache.set("forever", 1, ttl=None)
    cache.set("short", 1, ttl=0.2)
    assert 0 < client.ttl(f"{name}:default") <= 1000
    assert client.ttl(f"{name}:forever") == -1
    until(lambda: cache.get("short") is None)


@pytest.mark.parametrize("write", [lambda it: it.delete(1), lambda it: it.set(1, "new"), lambda it: it.clear()])
def test_a_caller_after_its_own_write_does_not_wait_for_the_old_load(connect, write):
    cache = connect()
    held = HeldLoad(cache, 1, "old")
    write(cache)
    assert cache.get_or_load(1, lambda: "new") == "new"
    assert (held.finish(), cache.get(1)) == ("old", "new")


def test_concurrent_callers_share_one_load_but_not_its_object(connect):
    caches = [connect(), connect()]
    held = HeldLoad(caches[0], 1, ["value"])
    waiting = [in_thread(cache.get_or_load, 1, never) for cache in caches * 4]
    values = [held.finish(), *(it.result(PATIENCE) for it in waiting)]
    assert values == [["value"]] * 9
    assert len(set(map(id, values))) == 9


def test_a_loader_that_hangs_is_replaced_after_its_lease(connect):
    cache = connect(lease=0.3)
    held = HeldLoad(cache, 1, "slow")
    assert cache.get_or_load(1, lambda: "quick") == "quick"
    assert held.finish() == "slow"
    assert cache.get(1) != "slow"


def test_callers_share_a_loader_that_is_always_slower_than_its_lease(connect):
    cache = connect(lease=0.05)
    calls = [in_thread(cache.get_or_load, 1, lambda: time.sleep(0.2) or "slow") for _ in range(12)]
    assert [call.result(PATIENCE) for call in calls] == ["slow"] * 12


def test_no_read_returns_a_value_from_before_an_invalidation(connect, name):
    own, other = connect(**NEAR), connect()
    source, invalidated, is_done = [0, 0], [0, 0], False

    def select(key):
        value = source[key]
        time.sleep(random.random() / 500)
        return value

    def read(cache):
        while not is_done:
            key, oldest = random.randrange(2), list(invalidated)
            assert cache.get_or_load(key, lambda key=key: select(key), tags=[name]) >= oldest[key]
            values = cache.get_or_load_many([0, 1], lambda keys: {it: select(it) for it in keys}, tags=[name])
            assert values[0] >= oldest[0] and values[1] >= oldest[1]
            time.sleep(0.001)

    readers = [in_thread(read, cache) for cache in (own, other) * 3]
    for _ in range(100):
        key = random.randrange(2)
        source[key] += 1
        own.delete(key) if random.randrange(4) else own.invalidate_tag(name)
        invalidated[key] = source[key]
        time.sleep(random.random() / 100)
    is_done = True
    assert [reader.result(PATIENCE) for reader in readers] == [None] * 6


def test_one_caller_reloads_while_the_others_get_the_old_value(connect):
    cache, other = connect(**NEAR), connect()
    cache.set_many({1: "old", 2: "old"}, soft_ttl=0.001)
    time.sleep(0.01)
    held = HeldLoad(cache, 1, "new")
    assert (other.get_or_load(1, never), cache.get_or_load(1, never)) == ("old", "old")
    assert (held.finish(), cache.get(1), other.get(1)) == ("new", "new", "new")
    assert cache.get_or_load_many([1, 2, 3], lambda keys: {it: it for it in keys}) == {1: "new", 2: 2, 3: 3}


def test_close_waits_for_a_reload_in_the_background(connect):
    cache = connect(background_reload=True)
    cache.set(1, "old", soft_ttl=0.001)
    time.sleep(0.01)
    assert cache.get_or_load(1, lambda: time.sleep(0.1) or "new") == "old"
    cache.close()
    assert connect().get(1) == "new"


def test_changing_a_result_does_not_change_the_cache(connect):
    cache, source = connect(type=User, **NEAR), User("Ada", ["admin"])
    cache.get_or_load(1, lambda: source).roles.clear()
    assert source.roles == ["admin"]
    near_hit(cache, lambda: cache.get(1)).roles.clear()
    assert near_hit(cache, lambda: cache.get(1)) == source


@pytest.mark.parametrize("foreign", [b"text", b"", b"\x80\x01", b"\x84\x80\x05N."])
def test_an_unreadable_value_is_a_miss_and_is_replaced(connect, client, name, foreign):
    cache = connect(type=User, **NEAR)
    client.set(f"{name}:1", foreign)
    assert cache.get(1) is None
    assert cache.get_or_load(1, lambda: User("Ada", [])) == cache.get(1) == User("Ada", [])


def test_a_result_that_cannot_be_stored_is_returned_with_one_warning(connect, caplog):
    cache, user, together = connect(), User("Ada", []), threading.Barrier(2)
    held = HeldLoad(cache, 1, user)
    waiting = [in_thread(cache.get_or_load, 1, lambda: User("Bo", [together.wait(PATIENCE)])) for _ in range(2)]
    until(lambda: waiters_count(cache) == 2)
    assert held.finish() is user
    assert sorted(it.result(PATIENCE).roles for it in waiting) == [[0], [1]]
    assert connect().get_or_load(1, lambda: 1) == 1
    (message,) = caplog.messages
    assert "User: it would be read as dict; name its type" in message


def test_a_write_or_reload_that_cannot_store_its_value_removes_the_old_one(connect, caplog):
    cache, altered = connect(), defaultdict(lambda: 7)
    cache.set_many(dict.fromkeys(range(4), "old"), soft_ttl=0.001)
    time.sleep(0.01)
    cache.set_many({0: "new", 1: altered})
    assert "would lose its factory" in caplog.text
    with pytest.raises(TypeError, match="cannot cache this object"):
        cache.set(2, object())
    assert cache.get_or_load(3, lambda: altered) is altered
    assert cache.get_many(range(4)) == {0: "new"}


def test_a_key_that_is_too_long_for_a_lease_is_named(connect, name, caplog):
    cache, longest = connect(), "k" * (KEY_BYTES_MAX - len(f"{name}:"))
    assert cache.get_or_load(longest, lambda: 1) == cache.get_or_load(longest, never) == 1
    assert [cache.get_or_load(longest + "k", lambda it=it: it) for it in range(2)] == [0, 1]
    (message,) = caplog.messages
    assert "key is too long" in message


def test_a_large_value_is_read_in_pieces(connect):
    cache, value = connect(**NEAR), random.randbytes(3 << 20)
    cache.set(1, value)
    assert cache.get(1) == value
    assert cache.stats().near_count == 0


def test_statistics_count_each_read_once(connect):
    cache = connect(max_staleness=PATIENCE, **NEAR)
    for _ in range(4):
        cache.get_or_load(1, lambda: "value")
    stats = cache.stats()
    assert (stats.misses, stats.loads, stats.near_count) == (1, 1, 1)
    assert stats.cluster_hits + stats.near_hits == 3 and stats.cluster_hits >= 1


def test_near_hits_are_reported_and_keys_stay_tracked(connect, relay, name):
    cache, writer = connect(relay.url, max_staleness=1, **NEAR), connect()
    writer.set(1, "old")
    until(lambda: cache.get(1) and b"TOUCH\r\n$10\r\n%b:1\r\n" % name.encode() in relay.requests)
    writer.set(1, "new")
    until(lambda: cache.get(1) == "new")


def test_a_closed_cache_connects_again(connect):
    cache = connect(**NEAR)
    cache.set(1, "old")
    near_hit(cache, lambda: cache.get(1))
    cache.close()
    connect().set(1, "new")
    assert near_hit(cache, lambda: cache.get(1)) == "new"


@pytest.mark.parametrize(("stored", "codec"), [(b"\x811", "json"), (b"\x92", "bincode"), (b"text", "unknown")])
def test_values_of_another_codec_cause_one_warning(connect, client, name, caplog, stored, codec):
    cache = connect(type=int)
    cache.set(0, 0)
    client.set(f"{name}:0", b"\x80\xa1a")
    assert (cache.get(0), caplog.messages) == (None, [])
    for key in 1, 2:
        client.set(f"{name}:{key}", stored)
        assert cache.get_or_load(key, lambda: 7) == 7
        cache.close()
    (message,) = caplog.messages
    assert f"codec {codec}, but this cache uses msgpack" in message


def test_a_loader_that_asks_for_its_own_key_does_not_wait(connect, node):
    cache, sibling, elsewhere = connect(), connect(), connect(node.url(1))

    def load():
        return [it.get_or_load(1, lambda: "inner") for it in (cache, sibling, elsewhere)]

    def load_many(_):
        return {2: cache.get_or_load_many([3, 4], lambda keys: dict.fromkeys(keys, "inner"))[3]}

    assert in_thread(cache.get_or_load, 1, load).result(PATIENCE) == cache.get(1) == ["inner"] * 3
    assert elsewhere.get(1) == "inner"
    assert in_thread(cache.get_or_load_many, [2, 3], load_many).result(PATIENCE) == {2: "inner"}
    assert cache.get_many([2, 3, 4]) == {2: "inner", 4: "inner"}


def test_a_loader_that_always_asks_for_its_own_key_is_an_error(connect, monkeypatch):
    monkeypatch.setattr("scatterhoard._loading.core.NESTED_LOADS_MAX", 2)
    cache = connect()

    def load():
        return cache.get_or_load(1, load)

    with pytest.raises(RecursionError, match="its own key"):
        load()
    assert cache.get_or_load(1, lambda: "value") == cache.get(1) == "value"


def test_a_loader_may_spell_its_keys_differently(connect, caplog):
    cache = connect()
    spellings = {"1": 1, 2: "2", b"x": "x", str(UUID(int=1)): UUID(int=1), ("3", 4): (3, "4"), "5": Decimal(5)}
    rows = {it: repr(it) for it in spellings.values()}
    assert cache.get_or_load_many([*spellings, 6], lambda _: rows) == {key: rows[it] for key, it in spellings.items()}
    assert cache.get_or_load_many([1, "1"], never) == cache.get_many(iter([1, "1"])) == {1: "1", "1": "1"}
    assert not caplog.messages


@pytest.mark.parametrize(("key", "returned"), [("07", 7), ("Al", "al"), (str(UUID(int=10)).upper(), UUID(int=10))])
def test_a_key_that_a_loader_may_have_renamed_is_not_cached_as_missing(connect, caplog, key, returned):
    cache = connect()
    assert cache.get_or_load_many([key, 1, 2], lambda _: {returned: "row", 1: "one", 2: None}) == {1: "one"}
    assert "keys that were not requested" in caplog.text
    assert cache.get_or_load_many([1, 2], never) == {1: "one"}
    assert (cache.get(returned), cache.get_or_load(key, lambda: "row")) == (None, "row")


def test_with_extra_rows_the_keys_that_a_loader_leaves_out_are_cached_as_missing(connect, name, caplog):
    cache = connect(extra_rows=True)
    assert cache.get_or_load_many([1, 2], lambda _: {1: "one", 3: "three"}) == {1: "one"}
    assert cache.get_or_load_many([1, 2], never) == {1: "one"}
    assert [cache.exists(it) for it in (1, 2, 3)] == [True, False, False] and name not in caplog.text


def test_by_default_a_missing_value_lives_no_longer_than_a_value(connect, relay):
    def sent_seconds(write):
        write()
        return int(relay.requests.rpartition(b"PX\r\n")[2].split()[1]) / 1000

    cache, explicit = connect(relay.url, ttl=9, jitter=0), connect(relay.url, ttl=9, not_found_ttl=70, jitter=0)
    assert sent_seconds(lambda: cache.get_or_load(1, lambda: None)) == 9
    assert sent_seconds(lambda: cache.get_or_load_many([2], lambda _: {}, ttl=20)) == 20
    assert [sent_seconds(lambda it=it: cache.set(3, None, ttl=it)) for it in (1, 900, None)] == [1, 60, 60]
    assert sent_seconds(lambda: explicit.set(4, None, ttl=1)) == 70


def test_the_error_of_a_batch_reaches_only_callers_of_all_its_keys(connect):
    def load(keys):
        waiting.append(in_thread(cache.get_or_load, 1, lambda: "one"))
        waiting.append(in_thread(cache.get_or_load_many, [2], lambda _: {2: "two"}))
        waiting.append(in_thread(cache.get_or_load_many, keys, never))
        until(lambda: waiters_count(cache) == 5)
        raise ValueError("bad")

    cache, waiting = connect(), []
    with pytest.raises(ValueError) as failure:
        cache.get_or_load_many([1, 2, "bad"], load)
    assert [it.exception(PATIENCE) or it.result() for it in waiting] == ["one", {2: "two"}, failure.value]
    assert cache.get_many([1, 2]) == {1: "one", 2: "two"}
