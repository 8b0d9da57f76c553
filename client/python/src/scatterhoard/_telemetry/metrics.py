"""The metrics of caches, with the names and labels of the Rust library. Counters are read from the statistics when
they are exported, so a hit costs nothing. Caches with one name add up, and a collected cache leaves its counts."""

import functools
import threading
import weakref
from collections import Counter
from collections.abc import Callable, Iterator
from typing import NamedTuple

from opentelemetry.metrics import CallbackOptions, Observation

from .._near import Nears
from .._runtime import process_identity
from .._stats import Stats
from . import histogram, meter

PREFIX = "scatterhoard.cache."
# By the name of their statistic.
PLAIN_COUNTERS = {
    "loads": "Calls of loaders",
    "load_failures": "Calls of loaders that failed",
    "degraded_loads": "Calls of loaders while the cluster was unavailable",
    "evictions": "Values evicted because the near cache was full",
    "verifications": "Hits that were compared with their source",
    "mismatches": "Cached values that differed from their source",
}
COUNTERS = {"hits": "Reads that were answered", "misses": "Reads that were not answered", **PLAIN_COUNTERS}
GAUGES = {"near_count": "Values in the near cache", "near_bytes": "Size of the near cache"}
# Series that outlive their caches: about 2,000 names.
RETIRED_COUNT_MAX = 30_000


class Series(NamedTuple):
    metric: str
    cache: str
    level: str = ""


class Source(NamedTuple):
    name: str
    stats: Stats
    has_near: bool

    def read(self, nears: Nears) -> dict[Series, int]:
        name, stats = self.name, self.stats
        return {
            Series("hits", name, "total"): stats.near_hits + stats.cluster_hits,
            Series("hits", name, "near"): stats.near_hits,
            Series("hits", name, "cluster"): stats.cluster_hits,
            Series("misses", name, "total"): stats.misses,
            Series("misses", name, "near"): stats.cluster_hits + stats.misses if self.has_near else 0,
            Series("misses", name, "cluster"): stats.misses,
            Series("near_count", name): sum(map(len, nears)),
            Series("near_bytes", name): sum(near.size for near in nears),
            **{Series(metric, name): getattr(stats, metric) for metric in PLAIN_COUNTERS},
        }


class Registry:
    """The caches of one process."""

    def __init__(self) -> None:
        # A signal handler may create a cache.
        self._lock = threading.RLock()
        self._live: dict[weakref.ref[Nears], Source] = {}
        self._collected: list[weakref.ref[Nears]] = []
        self._retired = Counter[Series]()

    def add(self, source: Source, nears: Nears) -> None:
        with self._lock:
            self._retire()
            self._live[weakref.ref(nears, self._collected.append)] = source

    def totals(self) -> Counter[Series]:
        with self._lock:
            totals = self._retired.copy()
            for nears, source in self._live.copy().items():
                totals.update(source.read(nears() or Nears()))
            return totals

    def _retire(self) -> None:
        while self._collected:
            counts = self._live.pop(self._collected.pop()).read(Nears())
            if len(self._retired) < RETIRED_COUNT_MAX or counts.keys() <= self._retired.keys():
                self._retired.update(counts)


# A child must not report the counts of its parent again.
_registries: dict[tuple[int, int], Registry] = {}


def export(source: Source, nears: Nears) -> Callable[[float], None]:
    """Exports a cache, which lives as long as `nears`. Returns the function that records the seconds of a load."""
    _registry().add(source, nears)
    durations = histogram(f"{PREFIX}load_duration_seconds", "Durations of loaders")
    return functools.partial(durations.record, attributes={"cache": source.name})


def _registry() -> Registry:
    return _registries.setdefault(process_identity(), Registry())


def _observe(metric: str, _: CallbackOptions) -> Iterator[Observation]:
    for it, total in _registry().totals().items():
        if it.metric == metric:
            yield Observation(total, {"cache": it.cache, "level": it.level} if it.level else {"cache": it.cache})


for _metric, _description in COUNTERS.items():
    meter.create_observable_counter(PREFIX + _metric, [functools.partial(_observe, _metric)], description=_description)
for _metric, _description in GAUGES.items():
    meter.create_observable_gauge(PREFIX + _metric, [functools.partial(_observe, _metric)], description=_description)
