"""`IdGenerator` and `AsyncIdGenerator`."""

import asyncio
import contextlib
import gc
import os
import pickle
import random
import struct
import time
from types import SimpleNamespace

import pytest
from freezegun import freeze_time
from loads import in_thread
from servers import PATIENCE, until
from test_processes import FORK, run_forked

from scatterhoard import InDoubt, NotDone, PermissionDenied, Refused, ids
from scatterhoard._ids.lease import Config, Lease
from scatterhoard._runtime.threads import run
from scatterhoard.ids import AsyncIdGenerator, IdGenerator

AT_ONCE = {"first_use": "use_at_once", "preferred": 3, "timeout": PATIENCE}


def claim(client, name, number=3):
    """Returns the holder, and the end of its range."""
    return struct.unpack("<BQQ", client.get(f"ids:{name}:{number}"))[1:]


@pytest.fixture
def clock(monkeypatch):
    """The wall clock stands still at `clock[0]` milliseconds."""
    clock = [time.time_ns() // 1_000_000]
    monkeypatch.setattr("scatterhoard._ids.lease.wall_ns", lambda: clock[0] * 1_000_000)
    return clock


def test_threads_tasks_children_and_copies_get_unique_increasing_ids(node, name):
    results = FORK.Queue()

    def create():
        return [generator.next() for _ in range(1000)]

    async def create_in_tasks():
        async with await AsyncIdGenerator.lease(node.url(), name, **AT_ONCE) as other:
            return sorted(await asyncio.gather(*(other.next() for _ in range(1000))))

    with IdGenerator.lease(node.url(), name, lease=10 * PATIENCE, **AT_ONCE) as generator:
        calls = [in_thread(create) for _ in range(4)]
        run_forked(2, lambda: (results.put(create()), generator.close()))
        own = [*(it.result(PATIENCE) for it in calls), create()]
        copy = pickle.loads(pickle.dumps(generator))
        others = [results.get(), results.get(), asyncio.run(create_in_tasks()), [copy.next()]]
    assert all(it == sorted(it) for it in own + others)
    assert len({id for it in own + others for id in it}) == 8001
    assert {ids.parse(it[-1]).number for it in own} == {3} and 3 not in {ids.parse(it[0]).number for it in others}


def test_a_closed_or_collected_generator_releases_its_worker_id(node, client, name):
    generator = IdGenerator(node.url(), name, lease=10 * PATIENCE, **AT_ONCE)
    last = generator.next()
    generator.close()
    assert claim(client, name) == (0, ids.parse(last).unix_millis + 1)
    assert generator.next() > last and claim(client, name)[0]
    del generator
    gc.collect()
    until(lambda: claim(client, name)[0] == 0)


def test_steps_of_the_clock_repeat_no_id(node, client, name, clock):
    with IdGenerator(node.url(), name, lease=3600, **AT_ONCE) as generator:
        issued = [generator.next() for _ in range(4096)]
        assert issued == list(range(issued[0], issued[0] + 4096)) and generator.try_next() is None
        clock[0] -= 10
        assert generator.try_next() is None
        clock[0] -= 1
        with pytest.raises(ids.ClockBack, match="11 ms"):
            generator.next()
        clock[0] += 11
        assert generator.try_next() is None
        clock[0] += 7200_000
        assert ids.parse(generator.next()) == (clock[0], 3, 0) and claim(client, name)[1] > clock[0]
        clock[0] = 0
        with pytest.raises(ids.NotInEpoch):
            generator.next()


def test_ids_stop_in_an_outage_and_continue_after_it(relay, client, name):
    def attempt():
        with contextlib.suppress(ids.NoNumber):
            issued.append(generator.next())
            return True

    issued = []
    with IdGenerator(relay.url, name, lease=1, **AT_ONCE | {"timeout": 0.2}) as generator:
        until(attempt)
        relay.close()
        until(lambda: not attempt())
        last = ids.parse(issued[-1])
        assert last.unix_millis < claim(client, name, last.number)[1]
        relay.open()
        until(attempt)
    assert issued == sorted(set(issued))


def test_lasting_errors_are_raised_at_once(node, client, name, monkeypatch):
    monkeypatch.setattr("scatterhoard._ids.lease.WORKER_IDS_COUNT", 1)
    client.execute_command("ACL", "SETUSER", name, "on", ">secret", "+hoard.probe")
    with pytest.raises(PermissionDenied):
        IdGenerator.lease(node.url().replace("//", f"//{name}:secret@"), name, **AT_ONCE)
    for stored, error in (b"text", Refused), (struct.pack("<BQQ", 1, 1, 1 << 60), ids.AllTaken):
        client.set(f"ids:{name}:0", stored)
        with pytest.raises(error, match=name):
            IdGenerator.lease(node.url(), name, **AT_ONCE)


def test_memory_needs_no_cluster_also_in_frozen_time(name):
    with freeze_time("2020-01-01"), IdGenerator("memory://", name, timeout=PATIENCE) as generator:
        assert len({generator.next() for _ in range(5000)}) == 5000


@pytest.mark.parametrize("option", [{"lease": 0.5}, {"preferred": 1024}, {"first_use": "now"}, {"epoch_ms": 1.5}])
def test_a_bad_option_is_named(option):
    with pytest.raises((TypeError, ValueError), match=next(iter(option))):
        IdGenerator("memory://", "a", **option)


def test_parts_and_texts_are_those_of_rust():
    assert ids.parse(7000 << 22 | 5 << 12 | 9) == (1_704_067_207_000, 5, 9)
    assert ids.with_prefix(394718221504020480, "feed") == "feed_0394718221504020480"
    assert ids.from_prefixed("my_feed_0394718221504020480", "my_feed") == 394718221504020480
    for text in "post_1", "feed1", "feed_", "feed_-1", "feed_1\n", "feed_1_0", f"feed_{1 << 63}":
        with pytest.raises(ValueError, match="id"):
            ids.from_prefixed(text, "feed")


class UnreliableStore:
    """A channel that loses requests and replies."""

    silence_max = 0

    def __init__(self, chance):
        self.chance, self.keys, self.generation = chance, {}, 1

    async def exchange(self, request, deadline):
        if self.chance.random() < 0.05:
            return [NotDone()]
        replies = [self.execute(*it) for it in request.commands]
        return [InDoubt()] if self.chance.random() < 0.05 else replies

    def execute(self, verb, key=None, new=None, _condition=None, expected=None):
        if verb == b"HOARD.PROBE":
            return [[0, 16383, self.generation]]
        if verb == b"HOARD.GET":
            return [b"value", self.keys[key]] if key in self.keys else [b"miss"]
        if self.keys.get(key) == expected:
            self.keys[key] = new
            return b"OK"


def test_a_late_renewal_waits_for_a_successor_that_a_recovery_has_lost(clock, monkeypatch):
    monkeypatch.setattr("scatterhoard._ids.sequence.monotonic", lambda: 0)
    store = UnreliableStore(SimpleNamespace(random=lambda: 1))
    first, second = (Lease(Config("a", 0, 0, 2000, waits_for_lost_keys=True), store) for _ in range(2))

    def id_at(now, lease):
        clock[0] = now
        run(lease.step())
        return lease.sequence.next()

    assert [id_at(it, first) for it in (0, 2999, 3000)] == [None, None, 3000 << 22]
    replica = dict(store.keys)
    assert id_at(5000, second) == 5000 << 22
    store.keys, store.generation = replica, 2
    assert [id_at(it, first) for it in (4500, 5000, 7499, 7500)] == [None, None, None, 7500 << 22]
    assert b"ids:a:recovery:200000" in store.keys


@pytest.mark.parametrize("seed", [int(os.environ.get("HOARD_TEST_SEED", "1"))])
@pytest.mark.parametrize("fault", ["wrong clocks", "lost keys", "recoveries"])
def test_no_id_is_repeated_in_a_random_history(fault, seed, clock, monkeypatch):
    """Time has steps of 100 ms, so that two holders of a worker id collide. No monotonic clock stops them."""
    monkeypatch.setattr("scatterhoard._ids.sequence.monotonic", lambda: 0)
    monkeypatch.setattr("scatterhoard._ids.lease.WORKER_IDS_COUNT", 2)
    monkeypatch.setattr("scatterhoard._ids.lease.KEYS_COUNT_MAX", 2)
    store, config = UnreliableStore(chance := random.Random(seed)), Config("a", 0, 0, 2000, waits_for_lost_keys=True)
    leases, offsets, replica, issued = [Lease(config, store) for _ in range(3)], [0, 400, 900], {}, []
    for now in range(100_000, 400_000, 100):
        if chance.random() < 0.02:
            if fault == "wrong clocks":
                offsets[chance.randrange(3)] = chance.randrange(-5000, 5000, 100)
            else:
                store.keys = dict(replica) if fault == "recoveries" else {}
                store.generation += fault == "recoveries"
        replica = dict(store.keys) if chance.random() < 0.05 else replica
        for index, lease in enumerate(leases):
            clock[0] = now + offsets[index]
            with contextlib.suppress(NotDone, InDoubt, ids.IdError):
                issued += filter(None, [lease.sequence.next()])
                if chance.random() < 0.01:
                    leases[index] = Lease(config, store)
                    run(lease.release())
                elif chance.random() < 0.15:
                    run(lease.step())
    assert len(issued) == len(set(issued)) > 100
