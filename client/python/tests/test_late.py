"""Loads that take longer than their lease."""

import asyncio
import itertools
import time

import pytest
from loads import HeldLoad, in_thread, never
from servers import PATIENCE, until
from test_servers import RULES

from scatterhoard import AsyncCache

LEASE = 0.15


@pytest.fixture
def late_load(connect, client, name):
    """Starts a load, and returns it with its key when its lease has expired."""

    def start(old=None, url=None):
        # On a busy machine, the marker may miss a short lease.
        for key in range(8):
            cache = connect(url, lease=LEASE * 2**key, near_bytes=1 << 20)
            if old:
                cache.set(key, old, soft_ttl=0.001, tags=[name])
                time.sleep(0.01)
            held = HeldLoad(cache, key, "late", tags=[name])
            time.sleep(LEASE * 2**key + 0.02)
            if client.exists(f"{name}:{key}"):
                assert cache.get(key) == cache.get(key) == old
                return held, key
            held.finish()
        raise AssertionError("no marker was stored")

    return start


@pytest.mark.parametrize("old", [None, "old"])
def test_a_late_result_is_stored_with_the_documented_rules(connect, late_load, node, client, name, old):
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", f"~{name}:*", *RULES.split())
    held, key = late_load(old, node.url().replace("//", f"//{name}:pass@"))
    connect().invalidate_tag("other")
    assert held.finish() == connect().get_or_load(key, never) == "late"


@pytest.mark.parametrize("old", [None, "old"])
@pytest.mark.parametrize("change", ["delete", "tag", "clear", "set", "load"])
def test_a_late_result_is_dropped_after_an_invalidation_or_a_write(connect, late_load, name, old, change):
    (held, key), other = late_load(old), connect()
    {
        "delete": lambda: other.delete(key),
        "tag": lambda: other.invalidate_tag(name),
        "clear": other.clear,
        "set": lambda: other.set(key, "old", soft_ttl=0.001, tags=[name]),
        "load": lambda: other.get_or_load(key, lambda: "new"),
    }[change]()
    assert (held.finish(), other.get(key)) == ("late", {"set": "old", "load": "new"}.get(change))


@pytest.mark.parametrize("old", [None, "without the tag"])
def test_a_tag_that_was_invalidated_early_also_drops_a_late_result(connect, name, old):
    cache = connect(lease=LEASE)
    if old:
        cache.set(1, old, soft_ttl=0.001)
        time.sleep(0.01)
    held = HeldLoad(cache, 1, "late", tags=[name])
    connect().invalidate_tag(name)
    time.sleep(LEASE + 0.02)
    assert (held.finish(), cache.get(1)) == ("late", old)


def test_one_caller_takes_over_and_the_first_result_wins(connect, late_load, name):
    first, key = late_load()
    second = HeldLoad(connect(lease=LEASE), key, "second", tags=[name])
    third = HeldLoad(connect(), key, "third", tags=[name])
    waiting = in_thread(connect().get_or_load, key, never)
    assert first.finish() == waiting.result(PATIENCE) == "late"
    assert (second.finish(), third.finish(), connect().get(key)) == ("second", "third", "late")


def test_a_late_result_is_stored_if_its_loader_blocks_the_event_loop(node, name):
    async def is_stored(lease):
        async with AsyncCache(node.url(), name, lease=lease, timeout=PATIENCE) as cache:
            await cache.get_or_load(1, lambda: asyncio.sleep(0, time.sleep(lease + 0.05) or "late"))
            return await cache.get(1) == "late"

    leases = itertools.count(LEASE, LEASE)
    assert until(lambda: asyncio.run(is_stored(next(leases))))


def test_a_marker_soon_expires_without_its_process(late_load, client, name):
    held, key = late_load()
    lives = client.ttl(f"{name}:{key}")
    held.finish()
    assert 0 < lives < 60


@pytest.fixture
def renewals(monkeypatch, client):
    """Waits for two more attempts to renew a marker."""
    monkeypatch.setattr("scatterhoard._loading.late.RENEWAL_SECONDS", 0.01)

    def count():
        return client.info("commandstats")["cmdstat_hoard.get"]["calls"]

    def wait():
        start = count()
        until(lambda: count() > start + 2)

    return wait


def test_a_marker_is_renewed_with_the_documented_rules(renewals, connect, late_load, node, client, name):
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", f"~{name}:*", *RULES.split())
    held, key = late_load(url=node.url().replace("//", f"//{name}:pass@"))
    first = client.pexpiretime(f"{name}:{key}")
    until(lambda: client.pexpiretime(f"{name}:{key}") > first)
    assert held.finish() == connect().get(key) == "late"


def test_a_renewal_does_not_restore_an_invalidated_marker(renewals, connect, late_load, name):
    (held, key), other = late_load(), connect()
    renewals()
    other.invalidate_tag(name)
    renewals()
    assert (held.finish(), other.get(key)) == ("late", None)


def test_a_renewal_leaves_the_lease_of_another_caller_valid(renewals, connect, late_load):
    first, key = late_load()
    second = HeldLoad(connect(), key, "second")
    renewals()
    assert (second.finish(), first.finish(), connect().get(key)) == ("second", "late", "second")
