"""Signals, cancellations and the timeouts of greenlets concern only their caller."""

import asyncio
import contextlib
import functools
import itertools
import os
import random
import signal
import subprocess
import sys
import threading
import time
from dataclasses import dataclass

import pytest
from conftest import PATIENT
from loads import in_thread, near_hit, never
from servers import PATIENCE, ROOT, start_thread, until

from scatterhoard import AsyncCache, Cache
from scatterhoard._runtime.threads import Connection

pytestmark = pytest.mark.shared


@contextlib.contextmanager
def handling(handler, number=signal.SIGUSR1):
    previous = signal.signal(number, handler)
    try:
        yield
    finally:
        signal.signal(number, previous)


def interrupt():
    signal.raise_signal(signal.SIGUSR1)


def interrupt_when(condition):
    """Waits for the main thread to block: a signal at another point closes the connection, which loses its leases."""

    def send():
        until(lambda: condition() and sys._current_frames()[main].f_code is Connection.wait.__code__)
        time.sleep(0.01)
        signal.pthread_kill(main, signal.SIGUSR1)

    main = threading.main_thread().ident
    start_thread(send)


def throw(kind, *_):
    raise kind("limit")


def throw_once(number, _frame):
    signal.signal(number, signal.SIG_IGN)
    raise OSError("limit")


def throw_without_arguments(number, frame):
    del number, frame
    raise KeyError("limit")


HANDLERS = [functools.partial(throw, it) for it in (TimeoutError, ValueError)] + [throw_once, throw_without_arguments]


@dataclass
class Slow:
    def __post_init__(self):
        interrupt()


@pytest.mark.parametrize("handler", HANDLERS)
def test_the_exception_of_a_handler_reaches_the_caller(relay, name, cache, handler):
    def during_request():
        relay.hold_after = b"held"
        interrupt_when(lambda: b"held" in relay.requests)
        typed.get_or_load("held", never)

    typed = Cache(relay.url, name, type=Slow, **PATIENT)
    cache.set(1, {}, soft_ttl=0.001)
    time.sleep(0.01)
    for call in lambda: typed.get(1), lambda: cache.get_or_load(1, interrupt), during_request:
        with handling(handler), pytest.raises((OSError, ValueError, KeyError), match=r"^'?limit'?$"):
            call()
    relay.hold_after = None
    assert in_thread(cache.get_or_load, "held", lambda: "released").result(PATIENCE) == "released"


def test_the_time_limit_of_a_loader_does_not_reach_its_waiters(cache):
    waiting = []

    def load():
        waiting.append(in_thread(cache.get_or_load, 1, lambda: "second"))
        time.sleep(0.05)
        interrupt()

    with handling(HANDLERS[0]), pytest.raises(TimeoutError):
        cache.get_or_load(1, load)
    assert waiting[0].result(PATIENCE) == "second"


def test_a_handler_can_use_the_cache_that_it_has_interrupted(relay, name):
    def handler(*_):
        relay.hold_after = None
        seen.extend([cache.delete(1), cache.get(1), cache.get_or_load(2, lambda: "inner")])
        cache.close()

    cache, seen = Cache(relay.url, name, near_bytes=1 << 20, max_staleness=PATIENCE, **PATIENT), []
    cache.set(1, "old")
    near_hit(cache, lambda: cache.get(1))
    relay.hold_after = b"LEASE"
    interrupt_when(lambda: b"LEASE" in relay.requests)
    with handling(handler):
        cache.get_or_load(2, lambda: "outer")
    assert (seen, cache.get(1)) == ([True, None, "inner"], None)


def test_a_handler_can_wait_for_a_thread_that_uses_the_cache(relay, name):
    def handler(*_):
        relay.hold_after = None
        in_thread(cache.set, 2, "written").result(PATIENCE)

    cache = Cache(relay.url, name, timeout=2)
    cache.set(1, "value")
    relay.hold_after = b"HOARD.GET"
    interrupt_when(lambda: b"HOARD.GET" in relay.requests)
    with handling(handler):
        assert (cache.get(1), cache.get(2)) == ("value", "written")


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("threads", [0, 2])
def test_signals_at_any_point_fail_no_other_call(cache, threads):
    def check(key, number):
        cache.set(key, number)
        assert cache.get(key) == cache.get(key) == number

    def write(key):
        while not is_done.wait(random.random() / 500):
            check(key, next(numbers))

    def handler(_, frame):
        check("handler", next(numbers))
        # Python ignores an exception in a finalizer.
        signal.setitimer(signal.ITIMER_REAL, 5)
        raise TimeoutError

    is_done, numbers = threading.Event(), itertools.count()
    writers = [in_thread(write, key) for key in range(threads)]
    with handling(handler, signal.SIGALRM):
        for key in range(10, 160):
            with pytest.raises(TimeoutError):
                signal.setitimer(signal.ITIMER_REAL, random.uniform(0.00001, 0.002))
                while True:
                    check(key, next(numbers))
            signal.setitimer(signal.ITIMER_REAL, 0)
    is_done.set()
    assert [writer.result(PATIENCE) for writer in writers] == [None] * threads


def test_a_cancellation_at_any_point_keeps_no_lease_and_loses_no_write(node, name, cache):
    async def main():
        async with AsyncCache(node.url(), name, **PATIENT) as own, asyncio.timeout(PATIENCE):
            for steps in range(1, 30):
                load = functools.partial(own.get_or_load, -steps, lambda: asyncio.sleep(0, "value"))
                first, second, write = map(asyncio.create_task, (load(), load(), own.set(steps, 1)))
                for _ in range(steps):
                    await asyncio.sleep(0, time.sleep(0.0005))
                first.cancel()
                write.cancel()
                assert await second == "value"
            write = asyncio.create_task(own.set(0, 1))
            await asyncio.sleep(0)
            write.cancel()

    asyncio.run(main())
    assert len(cache.get_many(range(30))) == 30


def test_the_timeout_of_a_greenlet_fails_no_other(node, name):
    pytest.importorskip("gevent", reason="`scripts/test --long python` installs it")
    command = [sys.executable, ROOT / "client/python/tests/greenlets.py", node.url(), name]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": str(ROOT / "client/python/src")}, check=True)


@pytest.mark.parametrize("form", ["single", "batch", "function"])
@pytest.mark.parametrize("options", [{}, {"background_load": True}])
def test_cancelled_loads_are_completed_or_cause_a_warning(name, caplog, form, options):
    async def load(*_):
        started.set()
        await may_end.wait()
        return {1: "row"}

    async def main():
        for _ in range(3):
            task = asyncio.create_task(call())
            await started.wait()
            task.cancel()
            await asyncio.wait([task])
            if not options:
                started.clear()
        may_end.set()
        assert await call() == {1: "row"}

    cache, started, may_end = AsyncCache("memory://", name, **PATIENT, **options), asyncio.Event(), asyncio.Event()
    calls = {"single": lambda: cache.get_or_load(1, load), "batch": lambda: cache.get_or_load_many([1], load)}
    call = calls.get(form) or cache.cached(load)
    asyncio.run(main())
    assert (cache.stats().loads, caplog.text.count("background_load=True")) == ((1, 0) if options else (4, 1))


def test_a_load_without_a_caller_does_not_hang_forever(name):
    async def main():
        cache = AsyncCache("memory://", name, lease=0.01, timeout=0.01, background_load=True)
        hanging = asyncio.Future()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cache.get_or_load(1, lambda: hanging), 0.01)
        await asyncio.wait([hanging], timeout=PATIENCE)
        assert hanging.cancelled()

    asyncio.run(main())


CHANGES = [lambda it: it.delete(1), lambda it: it.invalidate_tag("t"), lambda it: it.clear(), lambda it: it.set(1, 2)]


@pytest.mark.parametrize("change", CHANGES)
def test_an_interrupted_change_removes_the_old_value(relay, name, cache, change):
    cache.set(1, "old", tags=["t"])
    relay.hold_after = b"HELLO"
    interrupt_when(lambda: b"HELLO" in relay.requests)
    with Cache(relay.url, name, **PATIENT) as own:
        with handling(HANDLERS[0]), pytest.raises(TimeoutError):
            change(own)
        relay.hold_after = None
    assert cache.get(1) is None and b"HOARD.SET" not in relay.requests


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("steps", [1, 3])
def test_a_change_that_outlives_its_event_loop_removes_the_old_value(relay, name, cache, change, steps):
    async def main():
        task = asyncio.create_task(change(own))
        for _ in range(steps):
            await asyncio.sleep(0)
        for it in {task, *asyncio.all_tasks()} - {asyncio.current_task()}:
            it.cancel()

    own = AsyncCache(relay.url, name, **PATIENT)
    cache.set(1, "old", tags=["t"])
    asyncio.run(main())
    until(lambda: cache.get(1) is None and not own.stats().pending_invalidations)


def test_a_cancelled_write_that_fails_later_removes_the_old_value(relay, name, cache, loop, caplog):
    async def write():
        task = asyncio.create_task(own.set(1, "new"))
        await asyncio.sleep(0)
        task.cancel()

    own = AsyncCache(relay.url, name, timeout=0.05)
    cache.set(1, "old")
    relay.close()
    asyncio.run_coroutine_threadsafe(write(), loop)
    until(lambda: f"{name}: the cluster is unavailable" in caplog.text)
    relay.open()
    until(lambda: cache.get(1) is None and not own.stats().pending_invalidations)


async def cancel(call, when=lambda: True):
    task = asyncio.create_task(call)
    await asyncio.sleep(0)
    while not when():
        await asyncio.sleep(0.001)
    task.cancel()
    await asyncio.wait([task])


@pytest.mark.parametrize("change", [*CHANGES, lambda it: it.invalidate_tag("other")])
@pytest.mark.parametrize("held", [b"PING", b"HOARD.SET"])
def test_a_cancelled_write_overtakes_no_later_change(relay, name, cache, change, held, monkeypatch):
    async def main():
        async with AsyncCache(relay.url, name, **PATIENT) as own:
            await cancel(own.set_many({1: "cancelled", 3: "cancelled"}, tags=["t"]), lambda: held in relay.requests)
            later = asyncio.create_task(change(own))
            await asyncio.sleep(0.01)
            relay.hold_after = None
            await later

    monkeypatch.setattr("scatterhoard._connection.cluster.UNTESTED_SECONDS_MAX", 0)
    relay.hold_after = held
    asyncio.run(main())
    stored = cache.get_many([1, 3])
    cache.set_many({1: "cancelled", 3: "cancelled"}, tags=["t"])
    change(cache)
    assert stored == cache.get_many([1, 3]) and relay.requests.count(b"cancelled") <= 2


@pytest.mark.parametrize("change", CHANGES)
def test_a_cancelled_write_overtakes_no_change_on_another_connection(relay, node, name, change, monkeypatch):
    async def main():
        async with AsyncCache(relay.url, name, **PATIENT) as own:
            await cancel(own.set(1, "cancelled", tags=["t"]), lambda: b"HELLO" in relay.requests)
            change(other)
            relay.hold_after = None

    monkeypatch.setattr("scatterhoard._connection.channel.spread", list)
    other, relay.hold_after = Cache([node.url(), relay.url], name, **PATIENT), b"HELLO"
    asyncio.run(main())
    assert b"cancelled" not in relay.requests


def test_the_last_of_many_slow_cancelled_writes_is_stored(relay, name, cache, monkeypatch):
    async def main():
        async with AsyncCache(relay.url, name, **PATIENT) as own:
            for number in range(50):
                await cancel(own.set(1, number))
            # Their pending removal is due.
            await asyncio.sleep(0.02)
            relay.hold_after = None

    monkeypatch.setattr("scatterhoard._connection.cluster.PENDING_SECONDS_MIN", 0.001)
    relay.hold_after = b"HELLO"
    asyncio.run(main())
    assert (cache.get(1), relay.requests.count(b"HOARD.SET"), relay.requests.count(b"DEL")) == (49, 1, 0)


@pytest.mark.parametrize("change", CHANGES)
def test_a_cancelled_change_removes_the_old_value_if_its_loop_only_stops(relay, name, cache, change):
    own, sibling = AsyncCache(relay.url, name, **PATIENT), Cache(relay.url, name, **PATIENT)
    cache.set(1, "old", tags=["t"])
    relay.hold_after = b"HELLO"
    with asyncio.Runner() as runner:
        runner.run(cancel(change(own)))
        assert own.stats().pending_invalidations and sibling.get(1) is None
        relay.hold_after = None
        until(lambda: not own.stats().pending_invalidations)
        assert cache.get(1) is None
        runner.run(own.aclose())
    assert b"HOARD.SET" not in relay.requests
