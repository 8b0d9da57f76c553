"""Loads that wait for their own waiters. The leases outlast the patience of these tests."""

import asyncio
import contextlib
import queue
import threading
import time

import pytest
from conftest import PATIENT
from loads import HeldLoad, in_thread, never, waiters_count
from servers import PATIENCE, PORT, until

from scatterhoard import AsyncCache


@pytest.fixture(autouse=True)
def _quick_checks(monkeypatch):
    monkeypatch.setattr("scatterhoard._loading.deadlock.CHECK_SECONDS", 0.01)


@pytest.mark.parametrize("place", ["cache", "process", "cluster"])
def test_batches_may_read_the_keys_of_each_other(connect, relay, place):
    def request(cache, own, other):
        def load(keys):
            together.wait(PATIENCE)
            return dict.fromkeys(keys, cache.get_or_load(other, lambda: "row"))

        return cache.get_or_load_many(own, load)

    one, together = connect(), threading.Barrier(2)
    # With another address, a cache is as invisible as one in another process.
    two = {"cache": one, "process": connect(), "cluster": connect(relay.url)}[place]
    calls = in_thread(request, one, [1, 2], 3), in_thread(request, two, [3, 4], 1)
    assert calls[0].result(PATIENCE) | calls[1].result(PATIENCE) == one.get_many([1, 2, 3, 4])


def test_a_ring_of_single_loads_ends(connect):
    def load(key):
        together.wait(PATIENCE)
        return cache.get_or_load((key + 1) % 3, lambda: "row")

    cache, together = connect(), threading.Barrier(3)
    calls = [in_thread(cache.get_or_load, it, lambda it=it: load(it)) for it in range(3)]
    assert [it.result(PATIENCE) for it in calls] == ["row"] * 3


def test_a_load_that_is_only_slow_stays_the_only_one(connect, relay):
    cache, remote = connect(), connect(relay.url)
    held = HeldLoad(cache, 1, "slow")
    calls = [
        in_thread(cache.get_or_load, 1, never),
        in_thread(remote.get_or_load, 2, lambda: remote.get_or_load(1, never)),
        in_thread(lambda: cache.get_or_load_many([3, 4], lambda _: {3: cache.get_or_load(1, never)})[3]),
    ]
    until(lambda: waiters_count(cache) == 2)
    time.sleep(0.15)
    assert {held.finish(), *(it.result(PATIENCE) for it in calls)} == {"slow"}


def test_a_blocking_call_does_not_wait_for_a_task_of_its_loop(node, name, cache):
    async def main():
        async with AsyncCache(node.url(), name, **PATIENT) as own:
            for steps in range(20):
                task = asyncio.create_task(own.get_or_load(steps, lambda: asyncio.sleep(0, "row")))
                for _ in range(steps):
                    await asyncio.sleep(0, time.sleep(0.0005))
                assert cache.get_or_load(steps, lambda: "row") == await task

    in_thread(asyncio.run, main()).result(PATIENCE)


@pytest.mark.parametrize("kind", ["queue", "semaphore"])
def test_waiting_threads_may_hold_the_pool_that_the_loader_needs(cache, kind):
    pool, slots = queue.LifoQueue(), threading.Semaphore(0)
    first = in_thread(cache.get_or_load, 1, pool.get if kind == "queue" else slots.acquire)
    until(lambda: cache.stats().loads)
    holders = [in_thread(cache.get_or_load, 1, lambda: "row") for _ in range(8)]
    assert {it.result(PATIENCE) for it in holders} == {cache.get(1)} == {"row"}
    pool.put(True)
    slots.release()
    assert first.result(PATIENCE)


@pytest.mark.parametrize("wrap", [lambda it: it, lambda it: asyncio.wait_for(it, 9999), asyncio.gather])
def test_waiting_tasks_may_hold_the_pool_that_the_loader_needs(node, name, wrap):
    @contextlib.asynccontextmanager
    async def connection():
        async with pool:
            yield

    async def select():
        async with connection():
            return "row"

    async def request():
        async with connection():
            return await cache.get_or_load_many([1], lambda _: asyncio.sleep(0, {1: "row"}))

    async def main():
        async with cache, asyncio.timeout(PATIENCE):
            return await asyncio.gather(cache.get_or_load(1, lambda: wrap(select())), *(request() for _ in range(30)))

    cache, pool = AsyncCache(node.url(), name, **PATIENT), asyncio.Semaphore(3)
    assert asyncio.run(main())[1:] == [{1: "row"}] * 30


def test_a_loader_does_not_wait_for_a_caller_that_needs_its_permit(connect):
    def load():
        calls.extend(in_thread(cache.get_or_load, 2, lambda: "row") for _ in range(2))
        until(lambda: waiters_count(cache))
        return cache.get_or_load(2, lambda: "row")

    cache, calls = connect(f"127.0.0.1:{PORT + 8}", timeout=0.02, degraded_loads_max=1), []
    assert in_thread(cache.get_or_load, 1, load).result(PATIENCE) == "row"
    assert [it.result(PATIENCE) for it in calls] == ["row"] * 2
