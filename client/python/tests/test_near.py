"""The near cache and its proofs, in simulated time."""

import math

import pytest

from scatterhoard._connection.tracking import Tracking
from scatterhoard._keys import slot_of
from scatterhoard._near import ENTRY_BYTES, REPORT_KEYS_MAX, NearCache
from scatterhoard._stats import Stats

ALL = [0, 16383, 1, 1, 0]


@pytest.fixture
def tracking():
    return Tracking()


def near_with_key(tracking, bytes_max=1 << 20):
    near = NearCache(bytes_max, 2, Stats())
    tracking.join(near, b"k")
    tracking.prove([ALL], 1)
    near.put(b"k", b"v", math.inf)
    return near


@pytest.mark.parametrize(
    ("claims", "is_served_within_the_old_proof", "is_served_later"),
    [
        ([ALL], True, True),
        ([], True, False),
        ([[0, 16383, 1, 2, 0]], False, False),
        ([[0, 16383, 2, 1, 0]], False, False),
        ([[0, 8191, 1, 2, 0], [8192, 16383, 1, 2, 0]], False, False),
    ],
)
def test_only_the_same_leader_extends_a_proof(tracking, claims, is_served_within_the_old_proof, is_served_later):
    near = near_with_key(tracking)
    tracking.prove(claims, 2)
    assert bool(near.get(b"k", 2.5)) == is_served_within_the_old_proof
    assert bool(near.get(b"k", 3.5)) == is_served_later
    assert not near.get(b"k", 4)


def test_a_value_without_an_earlier_probe_of_its_slot_is_never_served(tracking):
    near = NearCache(1 << 20, 2, Stats())
    tracking.join(near, b"k")
    tracking.prove([[0, slot_of(b"k") - 1, 1, 1, 0]], 1)
    near.put(b"k", b"v", math.inf)
    tracking.prove([[slot_of(b"k"), 16383, 1, 1, 0]], 2)
    assert not near.get(b"k", 2)


@pytest.mark.parametrize("end", [lambda it: it.invalidate([b"k"]), lambda it: it.invalidate(None), Tracking.reset])
def test_a_later_proof_does_not_revive_an_entry_that_a_reader_holds(tracking, end):
    near = near_with_key(tracking)
    entry = near.get(b"k", 1)
    end(tracking)
    tracking.prove([ALL], 2)
    assert entry.expires == 0
    assert (near.get(b"k", 2), near.size) == (None, 0)


def test_after_a_tag_invalidation_only_a_later_probe_counts(tracking):
    near = near_with_key(tracking)
    near.distrust(1.5)
    tracking.prove([ALL], 1.4)
    assert not near.get(b"k", 1.6)
    tracking.prove([ALL], 1.6)
    assert near.get(b"k", 1.7)


def test_eviction_keeps_the_limit_and_the_used_entries(tracking):
    limit = 10 * (ENTRY_BYTES + 4)
    near = near_with_key(tracking, limit)
    for number in range(100, 200):
        assert near.get(b"k", 1)
        near.put(b"%d" % number, b"v", math.inf)
        assert near.size <= limit
    assert len(near) == 10


def test_reports_are_limited_and_name_a_key_once_per_second(tracking):
    near = near_with_key(tracking)
    reports = [near.get(b"k", now) and near.take_served(1) for now in (1, 1.5, 2)]
    assert reports == [[b"k"], [], [b"k"]]
    for name in [b"%d" % number for number in range(2 * REPORT_KEYS_MAX)]:
        near.put(name, b"v", math.inf)
        near.get(name, 1)
    assert len(near.take_served(1)) == REPORT_KEYS_MAX


def test_pushes_and_probes_visit_no_idle_cache(tracking):
    near, idle = near_with_key(tracking), [NearCache(1 << 20, 2, Stats()) for _ in range(9)]
    for number, it in enumerate(idle):
        tracking.join(it, b"%d" % number)
        # Any use would fail.
        vars(it).clear()
    near.put(b"k:1", b"v", math.inf)
    tracking.invalidate([b"k:1"])
    tracking.prove([ALL], 2)
    assert near.get(b"k", 3.5) and not near.get(b"k:1", 3.5)


def test_caches_share_proofs_but_keep_their_bounds_and_their_pushes(tracking):
    near, strict = near_with_key(tracking), NearCache(1 << 20, 1, Stats())
    for number in range(99):
        tracking.join(NearCache(0, 1, Stats()), b"%d" % number)
    tracking.join(strict, b"k")
    strict.put(b"k", b"v", math.inf)
    assert near.get(b"k", 2.5) and strict.get(b"k", 1.5) and not strict.get(b"k", 2.5)
    tracking.invalidate([b"k"])
    assert len(near) == len(strict) == 0
    tracking.leave(near)
    near.put(b"k", b"v", math.inf)
    assert not near.get(b"k", 1)
