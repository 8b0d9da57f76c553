"""Threads, signals and forked processes."""

import gc
import multiprocessing
import os
import posix
import signal
import threading
import time

import pytest
from conftest import PATIENT
from loads import HeldLoad, in_thread, near_hit, never
from servers import PATIENCE, start_thread, until

from scatterhoard import Cache

pytestmark = pytest.mark.shared

FORK = multiprocessing.get_context("fork")


def run_forked(count, target):
    children = [FORK.Process(target=target, daemon=True) for _ in range(count)]
    for child in children:
        child.start()
    for child in children:
        child.join(PATIENCE)
    assert [child.exitcode for child in children] == [0] * count


def test_eight_processes_with_eight_threads_load_once(cache):
    loads, barrier = FORK.Value("i"), FORK.Barrier(64)

    def load():
        with loads.get_lock():
            loads.value += 1
        time.sleep(0.1)
        return "value"

    def read():
        barrier.wait(PATIENCE)
        return cache.get_or_load("missing", load)

    def child():
        assert [call.result() for call in [in_thread(read) for _ in range(8)]] == ["value"] * 8

    cache.get("connected")
    run_forked(8, child)
    assert loads.value == 1


def test_a_fork_during_calls_and_loads_leaves_both_processes_working(cache):
    cache.set_many({number: number for number in range(4)})
    held, is_done = HeldLoad(cache, "held", "parent"), threading.Event()

    def read(number):
        while not is_done.is_set():
            cache.set(number, number)
            assert cache.get(number) == number

    def child():
        cache.set(("child", os.getpid()), "own")
        assert near_hit(cache, lambda: cache.get(("child", os.getpid()))) == "own"
        cache.delete("held")
        assert cache.get_or_load("held", lambda: "child") == "child"
        cache.close()

    readers = [in_thread(read, number) for number in range(4)]
    run_forked(3, child)
    is_done.set()
    assert [reader.result(PATIENCE) for reader in readers] == [None] * 4
    assert held.finish() == "parent"


def test_a_child_does_not_serve_the_near_cache_of_its_parent_beyond_the_bound(cache, node, name):
    cache.set(1, "old")
    near_hit(cache, lambda: cache.get(1))

    def child():
        Cache(node.url(), name, **PATIENT).set(1, "new")
        time.sleep(0.2)
        assert cache.get(1) == "new"

    run_forked(1, child)


def test_a_descendant_with_the_reused_id_of_a_process_has_its_own_connection(node, name):
    cache, pid = Cache(f"{node.url()}?client_name={name}", name, **PATIENT), os.getpid()
    cache.get(1)

    def child():
        with node.client() as own:
            own.ping()
            os.getpid = lambda: pid
            cache.get(1)
            os.getpid = posix.getpid
            assert [it["name"] for it in own.client_list()].count(name) == 2

    run_forked(1, child)


def test_a_fork_during_the_first_call_of_a_function_blocks_no_other(cache):
    started, may_end = threading.Event(), threading.Event()

    def slow_type():
        started.set()
        may_end.wait(PATIENCE)
        return int

    names = {"slow_type": slow_type}
    exec("def slow() -> 'slow_type()': return 1", names)
    call = in_thread(cache.cached(name="slow")(names["slow"]))
    started.wait(PATIENCE)
    try:
        run_forked(1, cache.cached(name="other")(lambda: 2))
    finally:
        may_end.set()
    assert call.result(PATIENCE) == 1


def test_an_interrupted_loader_lets_a_waiting_thread_load(cache):
    held = HeldLoad(cache, 1, KeyboardInterrupt())
    waiting = in_thread(cache.get_or_load, 1, lambda: "second")
    with pytest.raises(KeyboardInterrupt):
        held.finish()
    assert waiting.result(PATIENCE) == "second"


def test_a_signal_during_a_request_mixes_up_no_replies(relay, name):
    def interrupt(*_):
        raise InterruptedCall

    class InterruptedCall(Exception):
        pass

    def send_signal():
        until(lambda: b"HOARD.GET" in relay.requests)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    previous = signal.signal(signal.SIGUSR1, interrupt)
    with Cache(relay.url, name, **PATIENT) as cache:
        cache.set_many({1: "one", 2: "two"})
        relay.hold_after = b"HOARD.GET"
        start_thread(send_signal)
        with pytest.raises(InterruptedCall):
            cache.get(1)
        relay.hold_after = None
        assert cache.get_or_load(2, never) == "two"
    signal.signal(signal.SIGUSR1, previous)


def test_a_dropped_cache_leaves_no_connection(node, name, client):
    def is_connected():
        gc.collect()
        return any(it["name"] == name for it in client.client_list())

    cache = Cache(f"{node.url()}?client_name={name}", name, near_bytes=1 << 20, **PATIENT)
    cache.get(1)
    assert is_connected()
    del cache
    until(lambda: not is_connected())
