"""The bound on staleness while leaders fail.

A writer stores increasing numbers. A read is too old if a higher number was acknowledged more than the bound before the
read began. A slow machine only makes reads later, so it cannot cause that. Each phase lasts until there is progress.
"""

import contextlib
import threading
import time

import pytest
import redis
from loads import in_thread
from servers import PATIENCE, until

from scatterhoard import Cache, Unavailable
from scatterhoard._codec import Codec
from scatterhoard._near import NearCache

BOUND = 0.2


class Workload:
    """One reader for each node, and for a sharded and an unsharded database."""

    def __init__(self, cluster, name, databases, timeout):
        self.too_old = []
        self._is_done = threading.Event()
        self._acknowledged = {database: [] for database in databases}
        self._readers = [
            (Cache(cluster.urls(node, database), name, near_bytes=1 << 20, timeout=timeout), database)
            for node in cluster.nodes
            for database in databases
        ]
        self._newest = {}
        self._writing = threading.Lock()
        self.writer_node = cluster.nodes[0]
        self._threads = [in_thread(self._write, cluster, name, database) for database in databases]
        self._threads += [in_thread(self._read, *reader) for reader in self._readers]

    def close(self):
        self._is_done.set()
        for thread in self._threads:
            thread.result(PATIENCE)
        for cache, _ in self._readers:
            cache.close()

    def wait_for_progress(self):
        """Waits until each reader has served a number from its near cache that was written after this call."""
        first = {database: len(times) + 2 for database, times in self._acknowledged.items()}
        until(lambda: all(self._newest.get(cache, 0) >= first[database] for cache, database in self._readers))

    @contextlib.contextmanager
    def without_writes(self):
        """Begins when each reader has the last number in its near cache."""
        with self._writing:
            until(lambda: all(self._newest[cache] >= len(self._acknowledged[it]) for cache, it in self._readers))
            yield

    def _write(self, cluster, name, database):
        clients = {node: node.client(database, timeout=1) for node in cluster.nodes}
        times = self._acknowledged[database]
        while not self._is_done.wait(0.1):
            # A write in doubt may still be applied later, but an increment never lowers the number.
            with self._writing, contextlib.suppress(redis.RedisError):
                number = clients[self.writer_node].incr(f"{name}:k")
                times += [time.monotonic()] * (number - len(times))

    def _read(self, cache, database):
        times = self._acknowledged[database]
        while not self._is_done.wait(0.01):
            start, hits = time.monotonic(), cache.stats().near_hits
            with contextlib.suppress(Unavailable):
                number = cache.get("k") or 0
                # `times[number]` is the acknowledgement of the next number.
                if number < len(times) and times[number] + BOUND < start:
                    self.too_old.append((database, number, start - times[number]))
                if cache.stats().near_hits > hits:
                    self._newest[cache] = number


@pytest.fixture(autouse=True)
def _read_counters(monkeypatch):
    monkeypatch.setattr(Codec, "decode", lambda _, stored: int(stored))


@contextlib.contextmanager
def failed_leader(cluster, workload, fault, key, database):
    leader = cluster.leader(key, database)
    workload.writer_node = next(node for node in cluster.nodes if node is not leader)
    with leader.paused() if fault == "paused" else getattr(cluster, fault)(leader):
        yield
        assert cluster.leader(key, database, workload.writer_node) is not leader


@pytest.mark.parametrize(("fault", "database"), [("cut_off", 0), ("paused", 1), ("killed", 0)])
def test_no_read_is_older_than_the_bound(cluster, name, fault, database):
    with contextlib.closing(Workload(cluster, name, [0, 1], timeout=1)) as workload:
        workload.wait_for_progress()
        cluster.wait_until_ready()
        with failed_leader(cluster, workload, fault, f"{name}:k", database):
            workload.wait_for_progress()
        workload.wait_for_progress()
    assert workload.too_old == []


def test_the_check_fails_if_the_proof_is_ignored(cluster, name, monkeypatch):
    monkeypatch.setattr(NearCache, "get", lambda near, name, _: near._entries.get(name))
    with contextlib.closing(Workload(cluster, name, [0], timeout=PATIENCE)) as workload:
        workload.wait_for_progress()
        with contextlib.ExitStack() as fault:
            # The reader at the leader must have a value when that stops.
            with workload.without_writes():
                fault.enter_context(failed_leader(cluster, workload, "paused", f"{name}:k", 0))
                workload.too_old.clear()
            assert until(lambda: workload.too_old)
