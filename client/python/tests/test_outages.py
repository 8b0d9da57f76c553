"""A cache whose node does not answer."""

import threading
import time

import pytest
from loads import HeldLoad, in_thread, near_hit, never
from servers import PATIENCE, PORT, until

from scatterhoard import InDoubt, NotDone, Overloaded, Unavailable
from scatterhoard._connection.cluster import Cluster
from scatterhoard._connection.outage import DELETE_MATCHING, Breaker, PendingInvalidations
from scatterhoard.django import ScatterhoardCache

CLOSED = f"redis://127.0.0.1:{PORT + 8}"


def succeeds(call):
    try:
        return call()
    except Unavailable:
        return None


def test_without_the_cluster_loaders_run_and_nothing_is_cached(connect):
    cache = connect(CLOSED, timeout=0.02, near_bytes=1 << 20)
    assert [cache.get_or_load(1, lambda number=number: number) for number in range(7)] == list(range(7))
    assert cache.get_or_load_many([1, 2], lambda keys: {1: "one"}) == {1: "one"}
    assert cache.stats().degraded_loads == 8
    with pytest.raises(NotDone):
        cache.get(1)
    with pytest.raises(NotDone):
        cache.set(1, 1)


def test_without_the_cluster_loaders_are_limited_but_may_be_nested(connect):
    cache = connect(CLOSED, timeout=0.02, lease=0.1, degraded_loads_max=1)
    held = HeldLoad(cache, 1, "first")
    with pytest.raises(Overloaded):
        cache.get_or_load(2, never)
    assert held.finish() == "first"
    assert cache.get_or_load(2, lambda: cache.get_or_load(3, lambda: "inner")) == "inner"


def test_the_next_address_is_used(connect, relay, node):
    cache = connect([CLOSED, relay.url, node.url()], timeout=0.2)
    connect().set(1, "value")
    until(lambda: succeeds(lambda: cache.get(1)))
    relay.is_cut = lambda _: True
    assert until(lambda: succeeds(lambda: cache.get(1))) == "value"


def test_a_pending_invalidation_outlasts_a_rejected_first_connection(connect, relay, client, name):
    cache, other = connect(relay.url.replace("//", f"//{name}:pass@"), timeout=0.1), connect()
    other.set(1, "old")
    relay.close()
    with pytest.raises(Unavailable):
        cache.delete(1)
    relay.open()
    until(lambda: relay.requests.count(b"AUTH") > 1 or not cache.stats().pending_invalidations)
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", "~*", "+@all")
    until(lambda: not cache.stats().pending_invalidations)
    assert other.get(1) is None


def test_a_key_with_a_pending_removal_is_not_served_and_close_reports_it(connect, relay):
    cache = connect(relay.url, timeout=0.1, near_bytes=1 << 20, max_staleness=PATIENCE)
    connect().set(1, "old")
    near_hit(cache, lambda: succeeds(lambda: cache.get(1)))
    relay.is_cut = lambda _: True
    with pytest.raises(Unavailable):
        cache.delete(1)
    assert (cache.get(1), cache.get_or_load(1, lambda: "new")) == (None, "new")
    with pytest.raises(InDoubt, match="1 invalidations"):
        cache.close()


def test_a_lease_that_arrives_too_late_is_released(connect, relay, monkeypatch):
    monkeypatch.setattr("scatterhoard._connection.channel.SILENCE_TIMEOUTS", 10 * PATIENCE)
    cache = connect(relay.url, timeout=0.3)
    until(lambda: succeeds(lambda: cache.get_many([1]) == {}))
    relay.hold_after = b"LEASE"
    until(lambda: cache.get_or_load(1, lambda: "degraded") == "degraded" and b"LEASE" in relay.requests)
    relay.hold_after = None
    until(lambda: b"HOARD.RELEASE" in relay.requests)
    assert connect().get_or_load(1, lambda: "leased") == "leased"


def test_a_lost_connection_empties_the_near_cache(connect, relay):
    cache = connect(relay.url, near_bytes=1 << 20)
    cache.set(1, "old")
    near_hit(cache, lambda: cache.get(1))
    relay.drop_connections()
    connect().set(1, "new")
    until(lambda: cache.get(1) == "new")
    assert near_hit(cache, lambda: cache.get(1)) == "new"


def test_a_connection_that_was_lost_while_idle_fails_no_write(connect, relay):
    cache = connect(relay.url)
    cache.get(1)
    relay.drop_connections()
    time.sleep(0.02)
    cache.set(1, "value")
    assert cache.get(1) == "value"


def test_a_write_without_a_reply_is_in_doubt_and_is_not_repeated(connect, relay):
    cache = connect(relay.url)
    cache.get(1)
    relay.hold_after = b"HOARD.SET"
    write = in_thread(cache.set, 1, "value")
    until(lambda: b"HOARD.SET" in relay.requests)
    relay.drop_connections()
    with pytest.raises(InDoubt):
        write.result(PATIENCE)
    assert relay.requests.count(b"HOARD.SET") == 1


def test_the_breaker_allows_one_call_per_second_after_five_failures():
    breaker = Breaker()
    assert [breaker.allows_call(0) and breaker.record_failure(0) for _ in range(5)] == [True, *[False] * 4]
    assert [breaker.allows_call(now) for now in (0.5, 1, 1.5, 2)] == [False, True, False, True]
    assert breaker.record_success() and breaker.allows_call(2)


def test_an_invalidation_that_is_added_again_needs_another_confirmation():
    pending, one, two = PendingInvalidations(1), (b"DEL", b"1"), (b"DEL", b"2")
    assert pending.add([one, two]) == 1
    attempt = pending.oldest(9)
    assert pending.add([one]) == 0
    pending.confirm(one, attempt[one])
    assert list(pending.numbers) == [one]
    pending.confirm(one, pending.oldest(9)[one])
    assert not pending.numbers


def test_each_cause_of_an_outage_is_logged_once(connect, relay, client, name, caplog, monkeypatch):
    monkeypatch.setattr("scatterhoard._connection.outage.BREAKER_PAUSE_SECONDS", 0)
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", "~*", "+@all")
    cache = connect(relay.url.replace("//", f"//{name}:pass@"), timeout=0.1)
    until(lambda: succeeds(lambda: cache.get_many([1]) == {}))
    relay.close()
    cache.get_or_load(1, lambda: 1)
    client.execute_command("ACL", "DELUSER", name)
    relay.open()
    until(lambda: cache.get_or_load(1, lambda: 1) and "password" in caplog.text)
    for _ in range(3):
        cache.get_or_load(1, lambda: 1)
    (message,) = [it for it in caplog.messages if "password" in it]
    assert "still unavailable" in message


@pytest.fixture
def may_retry(monkeypatch):
    """Invalidations stay pending until this event is set."""
    event, retry = threading.Event(), Cluster._retry_pending

    async def held(self):
        while not event.is_set():
            await self._runtime.sleep(0.01)
        await retry(self)

    monkeypatch.setattr(Cluster, "_retry_pending", held)
    monkeypatch.setattr("scatterhoard._connection.outage.BREAKER_PAUSE_SECONDS", 0)
    yield event
    event.set()


def fail_once(relay, call):
    relay.close()
    with pytest.raises(Unavailable):
        call()
    relay.open()


@pytest.mark.parametrize("invalidate", [lambda it: it.clear(), lambda it: it.invalidate_tag("t")])
def test_a_pending_tag_or_prefix_hides_values_from_the_process(connect, relay, node, may_retry, invalidate):
    cache = connect(relay.url, timeout=0.1, near_bytes=1 << 20)
    sibling = connect([node.url(), relay.url], near_bytes=1 << 20, max_staleness=PATIENCE)
    sibling.set(1, "old", tags=["t"])
    near_hit(sibling, lambda: sibling.get(1))
    fail_once(relay, lambda: invalidate(cache))
    for it in cache, sibling:
        assert (it.get(1), it.get_many([1]), it.get_or_load(1, lambda: "new")) == (None, {}, "new")
    assert connect().get(1) == "old"
    may_retry.set()
    until(lambda: not cache.stats().pending_invalidations)
    sibling.set(1, "newer")
    assert sibling.get(1) == until(lambda: succeeds(lambda: cache.get(1))) == "newer"


def test_a_load_before_a_pending_tag_is_not_shared_with_later_callers(connect, relay, node, may_retry):
    cache, sibling = connect(relay.url, timeout=0.1), connect([node.url(), relay.url])
    held = HeldLoad(sibling, 1, "old", tags=["t"])
    fail_once(relay, lambda: cache.invalidate_tag("t"))
    later = in_thread(sibling.get_or_load, 1, lambda: "new")
    time.sleep(0.1)
    assert (held.finish(), later.result(PATIENCE)) == ("old", "new")


def test_django_does_not_increment_a_value_whose_removal_is_pending(relay, name, may_retry):
    cache = ScatterhoardCache(relay.url, {"OPTIONS": {"name": name, "timeout": 0.2}})
    until(lambda: succeeds(lambda: cache.set_many({"count": 7}) == []))
    fail_once(relay, cache.clear)
    with pytest.raises(ValueError, match="not found"):
        until(lambda: succeeds(lambda: cache.incr("count")))


def test_a_pending_invalidation_covers_only_its_keys_and_its_database():
    own, sibling, other = (PendingInvalidations(9, frozenset({("a:1", database)})) for database in (0, 0, 1))
    clear, delete = (b"HOARD.INVALIDATE", b"PREFIX", b"a:"), (b"DEL", b"b:1")
    own.add([clear, delete])
    own.publish()
    assert [sibling.covering(name) for name in (b"a:1", b"b:1", b"b:2")] == [[clear], [delete], []]
    assert other.covering(b"a:1") == []
    own.withdraw()
    assert (own.covering(b"a:1"), sibling.covering(b"a:1")) == ([clear], [])


def test_the_cost_of_a_read_is_independent_of_the_pending_invalidations(monkeypatch):
    pending, compared = PendingInvalidations(9999), []
    monkeypatch.setattr("scatterhoard._connection.outage.matches", lambda *pair: compared.append(pair))
    commands = [(b"HOARD.INVALIDATE", b"PREFIX", b"a:%d:" % it) for it in range(999)]
    commands += [(DELETE_MATCHING, b"b:%d:*x" % it) for it in range(999)]
    commands += [(DELETE_MATCHING, b"c:*:%d" % it) for it in range(999)]
    pending.add([*commands, (b"EVAL", b"", b"1", b"lock")], 0)
    names = b"a:17:1", b"a:17", b"b:17:y", b"c:1", b"lock", b"d"
    assert ([pending.covers(it) for it in names], len(compared)) == ([True, False, False, True, True, False], 1)
    pending.add([tag := (b"HOARD.INVALIDATE", b"TAG", b"t")], 0)
    assert pending.covers(b"d")
    for command in tag, *commands:
        pending.confirm(command, 0)
    assert [it for it in names if pending.covers(it)] == [b"lock"]


@pytest.mark.parametrize("invalidate", [lambda it: it.delete(2), lambda it: it.invalidate_tag("t")])
def test_too_many_pending_invalidations_clear_the_cache(connect, relay, may_retry, invalidate):
    cache, other = connect(relay.url, timeout=0.05, pending_invalidations_max=1), connect()
    other.set(2, "old", tags=["t"])
    fail_once(relay, lambda: cache.delete(1))
    fail_once(relay, lambda: invalidate(cache))
    assert cache.get_or_load(2, lambda: "new") == "new"
    may_retry.set()
    until(lambda: not cache.stats().pending_invalidations)
    assert other.get(2) is None
