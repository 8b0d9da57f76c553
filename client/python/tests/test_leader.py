"""`prefer_leader`."""

import contextlib
import re
import threading
import time
import urllib.request

import pytest
from loads import in_thread
from servers import PATIENCE, until

DATABASE = 7


def forwarded_count(cluster):
    pattern = rb"^hoard_forwarded_commands_total (\d+)"
    return sum(int(re.search(pattern, node.http("/metrics"), re.MULTILINE)[1]) for node in cluster.nodes)


def is_direct(cluster, cache):
    before = forwarded_count(cluster)
    cache.set("direct", 1)
    return forwarded_count(cluster) == before


def others_first(cluster, leader):
    return cluster.urls(leader, DATABASE)[::-1]


@contextlib.contextmanager
def without_leaderships(node):
    def release(minutes):
        url = f"http://127.0.0.1:{node.http_port}/api/release-leaderships?minutes={minutes}"
        request = urllib.request.Request(url, method="POST", headers={"X-Hoard": "1"})
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE).close()

    release(10)
    try:
        yield
    finally:
        release(0)


def test_a_cache_follows_the_leader_and_no_call_fails_or_misses_its_own_write(cluster, connect, name, monkeypatch):
    monkeypatch.setattr("scatterhoard._connection.leader.CHECK_SECONDS_MAX", 0.2)
    monkeypatch.setattr("scatterhoard._connection.leader.SEARCH_SECONDS_MIN", 0.2)
    leader = cluster.leader(name, DATABASE)
    cache = connect(others_first(cluster, leader), prefer_leader=True, near_bytes=1 << 20)
    is_done = threading.Event()

    def count(key):
        number = 0
        while not is_done.is_set():
            number += 1
            cache.set(key, number)
            assert [cache.get(key), cache.get(key)] == [number, number]

    callers = [in_thread(count, key) for key in range(4)]
    try:
        until(lambda: is_direct(cluster, cache))
        with without_leaderships(leader):
            until(lambda: cluster.leader(name, DATABASE) is not leader)
            until(lambda: is_direct(cluster, cache))
    finally:
        is_done.set()
    for caller in callers:
        caller.result(PATIENCE)


def test_the_node_changes_at_most_once_a_minute(cluster, connect, name, monkeypatch):
    monkeypatch.setattr("scatterhoard._connection.leader.CHECK_SECONDS_MAX", 0)
    leader = cluster.leader(name, DATABASE)
    cache = connect(others_first(cluster, leader), prefer_leader=True)
    began = time.monotonic()
    until(lambda: is_direct(cluster, cache))
    with without_leaderships(leader):
        until(lambda: cluster.leader(name, DATABASE) is not leader)
        assert not any(is_direct(cluster, cache) for _ in range(20)) or time.monotonic() - began > 60


@pytest.mark.parametrize(("prefers_leader", "urls_count"), [(False, 3), (True, 2)])
def test_a_follower_is_kept_without_the_option_or_the_url_of_the_leader(
    cluster, connect, name, prefers_leader, urls_count
):
    urls = others_first(cluster, cluster.leader(name, DATABASE))[:urls_count]
    cache = connect(urls, prefer_leader=prefers_leader)
    assert not any(is_direct(cluster, cache) for _ in range(20))
