"""Shared connections, their probes, and their protocol."""

import asyncio
import os
import threading
import time

import pytest
from conftest import PATIENT
from freezegun import freeze_time
from loads import in_thread, near_hit
from servers import PATIENCE, PORT, Node, until

from scatterhoard import AsyncCache, Cache, NotDone, Refused, WrongServer
from scatterhoard._resp import Malformed, Parser, Push

pytestmark = pytest.mark.shared

NEAR = {"near_bytes": 1 << 20}


def test_caches_share_a_connection_until_the_last_is_closed(connect, node, client, name):
    def connections():
        return [it["id"] for it in client.client_list() if it["name"] == name]

    url, writer = f"{node.url()}?client_name={name}", connect()
    caches = [connect(url, near_bytes=size << 20, max_staleness=size / 10, ttl=600 + size) for size in (1, 2, 3)]
    connect(url, **NEAR)
    caches[0].get(1)
    (connection,) = connections()
    while caches:
        writer.set(1, len(caches))
        time.sleep(0.3)
        assert {near_hit(it, lambda it=it: it.get(1)) for it in caches} == {len(caches)}
        assert connections() == [connection]
        caches.pop(0).close()
    until(lambda: not connections())


def test_other_credentials_databases_and_tls_settings_get_no_open_connection(connect, node, client, name):
    client.execute_command("ACL", "SETUSER", name, "on", ">pass", "~*", "+@all")
    url = f"redis://{name}:pass@127.0.0.1:{node.port}"
    connect(url).set(1, "value")
    assert connect(f"{url}/1").get(1) is None
    for other in url.replace(":pass", ":wrong"), url.replace("redis:", "rediss:"):
        with pytest.raises(WrongServer):
            connect(other).get(1)


def test_connections_are_spread_over_the_addresses_that_work(node, relay, name):
    for number in range(30):
        urls = [relay.url, node.url(), f"127.0.0.1:{node.cluster_port}", f"127.0.0.1:{PORT + 8}"]
        with Cache(urls, name, timeout=PATIENCE + number) as cache:
            assert cache.get(1) is None
    assert 0 < relay.requests.count(b"HOARD.GET") < 30


def test_there_are_no_more_probes_than_reads(connect, relay):
    cache = connect(relay.url, max_staleness=0.04, **NEAR)
    cache.set(1, "value")
    relay.requests.clear()
    for _ in range(3):
        assert cache.get(1) == cache.get(1) == "value"
        time.sleep(0.15)
    assert relay.requests.count(b"PROBE") <= 6


def test_near_hits_alone_keep_the_probes_going(connect, relay):
    cache = connect(relay.url, **NEAR)
    cache.set(1, "value")
    until(lambda: cache.get(1) and relay.requests.rpartition(b"HOARD.GET")[2].count(b"PROBE") > 5)


def test_frozen_time_stops_no_timeout_and_no_proof(node, name, cache):
    closed = f"127.0.0.1:{PORT + 8}"
    with freeze_time("2030-01-01"):
        assert Cache(closed, name, timeout=0.05).get_or_load(1, lambda: 19) == 19
        with pytest.raises(NotDone):
            asyncio.run(AsyncCache(closed, name, timeout=0.02).get(1))
        with node.paused(), pytest.raises(NotDone):
            asyncio.run(AsyncCache(node.url(), name, timeout=0.02).get(1))
        cache.set(1, "old")
        near_hit(cache, lambda: cache.get(1))
        Cache(node.url(), name, **PATIENT).set(1, "new")
        time.sleep(0.2)
        assert cache.get(1) == "new"


def test_replies_may_arrive_in_any_pieces():
    data = b"*3\r\n$4\r\na\r\nb\r\n:-1\r\n*0\r\n>2\r\n+invalidate\r\n_\r\n%1\r\n$0\r\n\r\n:7\r\n-TRYAGAIN later\r\n"
    expected = [[b"a\r\nb", -1, []], [b"invalidate", None], {b"": 7}, NotDone("TRYAGAIN later")]
    data += b"*4\r\n$5\r\nvalue\r\n$4\r\n\r\n:1\r\n:-1\r\n:20\r\n" * 2
    expected += [[b"value", b"\r\n:1", -1, 20]] * 2
    for size in range(1, len(data) + 1):
        parser = Parser()
        replies = [it for start in range(0, len(data), size) for it in parser.feed(data[start : start + size])]
        assert repr(replies) == repr(expected) and isinstance(replies[1], Push)
    for other in b"HTTP", b"$x\r\n", b":\r\n", b"*1\r\n\r\n":
        with pytest.raises(Malformed):
            Parser().feed(other)


def test_an_argument_above_the_limit_of_the_node_fails_only_its_command(tmp_path, request, caplog):
    async def in_one_pipeline():
        async with AsyncCache(node.url(), "a", **PATIENT) as one, AsyncCache(node.url(), "b", **PATIENT) as other:
            writes = [one.set(it, large) if it % 3 == 2 else other.set(it, it) for it in range(9)]
            results = await asyncio.gather(*writes, return_exceptions=True)
            assert [it and isinstance(it, Refused) for it in results] == [None, None, True] * 3

    node, large = Node(tmp_path, 4, "--max-value", "1kb", "--partitions", "1"), os.urandom(2000)
    request.addfinalizer(node.kill)
    until(node.is_ready)
    asyncio.run(in_one_pipeline())
    with Cache(node.url(), "c", **PATIENT) as cache:
        for _ in range(3):
            assert cache.get_or_load_many([1, 2], lambda _: {1: large, 2: 2}) == {1: large, 2: 2}
        for call in cache.get, cache.delete, cache.invalidate_tag:
            with pytest.raises(Refused, match="max-value"):
                call(large)
        assert cache.get_many([1, 2]) == {2: 2} and "max-value" in caplog.text
        assert cache._core().cluster.link.channel.connections_count == 2


def test_close_does_not_wait_for_other_threads_to_pause(node, name):
    cache, has_ended = Cache(node.url(), name, timeout=10 * PATIENCE), threading.Event()

    def read():
        while not has_ended.is_set():
            cache.get_or_load(threading.get_ident(), lambda: "value")

    readers = [in_thread(read) for _ in range(12)]
    try:
        for _ in range(20):
            until(lambda: cache.stats().cluster_hits > 50)
            time.sleep(0.01)
            in_thread(cache.close).result(PATIENCE)
    finally:
        has_ended.set()
    assert [it.exception(PATIENCE) for it in readers] == [None] * 12
    cache.close()
