"""The near cache of one cache: stored bytes, and the proofs that they are fresh. Time is an argument.

The channel reports replies and pushes in the order in which they arrive. An entry is bound to the proof that the last
probe gave for its slot. The near caches of a connection share these proofs. Only a probe with the same generation and
term extends a proof, so an entry is never served later than the bound after its read, unless its leader has confirmed
that all changes were pushed.

`get` takes no lock, so it is also safe in a forked process. There the inherited proofs simply expire.
"""

import math
import threading
import weakref
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from ._clock import monotonic
from ._keys import slot_of
from ._stats import Stats

# Memory of an entry without its name and value: the object, its numbers, and its place in the dict.
ENTRY_BYTES = 300
# Each key that is served is reported to the cluster at most once in this time, so that it is not evicted there.
REPORT_SECONDS = 1.0
# Further keys are left out of a report.
REPORT_KEYS_MAX = 256
PROBES_PER_BOUND = 4


@dataclass(slots=True)
class Proof:
    first_slot: int
    last_slot: int
    leadership: tuple[int, int]
    """Generation and term."""
    sent_at: float = -math.inf
    """The time of its last probe."""


class Proofs:
    """Those of one connection. Only the caller whose turn it is changes them."""

    def __init__(self) -> None:
        self.probed_at = -math.inf
        self._proofs: list[Proof] = []

    def find(self, slot: int) -> Proof | None:
        """Without one, the next read is sent with a probe."""
        for proof in self._proofs:
            if proof.first_slot <= slot <= proof.last_slot:
                return proof
        self.probed_at = -math.inf
        return None

    def extend(self, claims: Iterable[Sequence[int]], sent: float) -> None:
        """Processes the reply to a probe. Partitions that it leaves out keep their proofs, which expire."""
        known = {(proof.first_slot, proof.last_slot, proof.leadership): proof for proof in self._proofs}
        for first, last, generation, term, *_ in claims:
            proof = known.get((first, last, (generation, term))) or self._replace(first, last, (generation, term))
            proof.sent_at = sent
        self.probed_at = sent

    def reset(self) -> None:
        for proof in self._proofs:
            proof.sent_at = -math.inf
        self._proofs, self.probed_at = [], -math.inf

    def _replace(self, first: int, last: int, leadership: tuple[int, int]) -> Proof:
        kept = [Proof(first, last, leadership)]
        for proof in self._proofs:
            if proof.last_slot < first or last < proof.first_slot:
                kept.append(proof)
            else:
                proof.sent_at = -math.inf
        self._proofs = kept
        return kept[0]


@dataclass(slots=True)
class Entry:
    stored: bytes | None
    """None: the source has no value."""
    proof: Proof
    expires: float
    size: int
    is_stale: bool
    report_at: float = 0.0
    is_used: bool = False


class NearCache:
    def __init__(self, bytes_max: int, max_staleness: float, stats: Stats) -> None:
        self.size = 0
        self.bytes_max = bytes_max
        self.probe_interval = max_staleness / PROBES_PER_BOUND
        self.is_used = False
        """True after a hit since the last probe."""
        self._max_staleness = max_staleness
        self._stats = stats
        # A signal handler may call `distrust`.
        self._lock = threading.RLock()
        self._entries: OrderedDict[bytes, Entry] = OrderedDict()
        self._proofs = Proofs()
        self._distrusted_at = -math.inf
        self._served: list[bytes] = []

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, name: bytes, now: float) -> Entry | None:
        entry = self._entries.get(name)
        # The proof comes first: another thread may remove the entry and then extend its proof.
        if (
            entry is None
            or (sent_at := entry.proof.sent_at) + self._max_staleness <= now
            or sent_at <= self._distrusted_at
            or now >= entry.expires
        ):
            return None
        entry.is_used = True
        if now >= entry.report_at and len(self._served) < REPORT_KEYS_MAX:
            entry.report_at = now + REPORT_SECONDS
            self._served.append(name)
        return entry

    def put(self, name: bytes, stored: bytes | None, expires: float, *, is_stale: bool = False) -> None:
        slot, size = slot_of(name), ENTRY_BYTES + len(name) + len(stored or b"")
        with self._lock:
            self._remove(name)
            if size <= self.bytes_max and (proof := self._proofs.find(slot)):
                self._make_room(size)
                self._entries[name] = Entry(stored, proof, expires, size, is_stale)
                self.size += size

    def is_fresh_after(self, name: bytes, time: float) -> bool:
        entry = self._entries.get(name)
        return entry is not None and entry.expires > time

    def trusts(self, probe_sent: float) -> bool:
        return probe_sent > self._distrusted_at

    def lacks_proof(self, now: float) -> bool:
        """Returns true if a read should be sent with a probe."""
        probed_at = self._proofs.probed_at
        return now > probed_at + 2 * self.probe_interval or probed_at <= self._distrusted_at

    def time_to_probe(self, now: float) -> float:
        probed_at = self._proofs.probed_at
        return probed_at + self.probe_interval - now if self.trusts(probed_at) else 0

    def remove(self, names: Iterable[bytes]) -> None:
        with self._lock:
            for name in names:
                self._remove(name)

    def clear(self) -> None:
        """Removes all entries. Later reads still follow the last probe."""
        with self._lock:
            entries, self._entries, self.size = self._entries, OrderedDict(), 0
        for entry in entries.values():
            entry.expires = 0.0

    def follow(self, proofs: Proofs) -> None:
        """Starts empty, with the proofs of a connection."""
        with self._lock:
            self._proofs, self.is_used = proofs, False
            self.clear()

    def distrust(self, now: float) -> None:
        """Serves nothing until a later probe is answered: keys have changed that only the cluster knows."""
        with self._lock:
            self._distrusted_at = max(now, self._distrusted_at)

    def take_served(self, probe_sent: float) -> list[bytes]:
        """Returns the keys to report. Only those that this probe has proven: a report to a partition without a leader
        would delay the connection."""
        served, self._served = self._served, []
        return [name for name in served if (entry := self._entries.get(name)) and entry.proof.sent_at >= probe_sent]

    def _remove(self, name: bytes) -> None:
        if entry := self._entries.pop(name, None):
            entry.expires = 0.0
            self.size -= entry.size

    def _make_room(self, size: int) -> None:
        """Second-chance eviction, because a hit cannot reorder entries without the lock."""
        chances = len(self._entries)
        while self._entries and self.size + size > self.bytes_max:
            name = next(iter(self._entries))
            entry = self._entries[name]
            if entry.is_used and chances:
                entry.is_used = False
                chances -= 1
                self._entries.move_to_end(name)
            else:
                self._remove(name)
                self._stats.evictions += 1


class Nears:
    """The near caches of all event loops of a cache. Unlike a `WeakSet`, any thread may iterate over it."""

    def __init__(self) -> None:
        self._references: set[weakref.ref[NearCache]] = set()

    def add(self, near: NearCache) -> None:
        self._references.add(weakref.ref(near, self._references.discard))

    def __iter__(self) -> Iterator[NearCache]:
        return (near for it in self._references.copy() if (near := it()) is not None)


class Bypass(NearCache):
    """For calls that have interrupted another call. It keeps nothing, and suspends the near cache after each write."""

    def __init__(self, near: NearCache) -> None:
        super().__init__(0, 0, Stats())
        self._near = near

    def remove(self, names: Iterable[bytes]) -> None:
        self.distrust(monotonic())

    def distrust(self, now: float) -> None:
        self._near.distrust(now)
