"""The option `verify`: compares a share of the hits with the results of their loaders, in the background.

A difference is normal between a change of the source and its invalidation. So it only makes the entry a *suspect*. That
is a mismatch if the cluster still has it after the delay, with the same bytes and the same deadline. An entry
without a deadline may have been stored again, so it keeps its permit for a second load, which must differ too.
"""

import contextlib
import math
import random
import threading
from collections.abc import Mapping
from contextvars import ContextVar
from typing import NamedTuple

from .._clock import monotonic
from .._codec import Codec
from .._connection.cluster import Cluster, log
from .._interruption import raise_interruption
from .._runtime import Loader, Runtime, Signal
from .._settings import Settings
from .._values.compare import have_same_content
from .background import Caller, snapshot
from .process import Process

# Further differences are ignored during the delay. Each may have a waiting thread.
SUSPECTS_COUNT_MAX = 128
# Between the clocks of this process and of the cluster.
DRIFT_SECONDS_MAX = 0.05

# Not the shared generator, whose sequence a program may rely on.
chance = random.Random().random
# The hits of a verifying loader are not sampled: one that reads its own key would never end.
_is_verifying = ContextVar("is_verifying", default=False)


class Sample(NamedTuple):
    hits: Mapping[bytes, bytes | None]
    loader: Loader
    codec: Codec

    def differs(self, name: bytes, value: object) -> bool:
        """Compares the value as it would come back from the cache."""
        cached, loaded = self.hits[name], self.codec.encode_optional(value)
        return cached != loaded and not have_same_content(*(it and self.codec.decode(it) for it in (cached, loaded)))


class Expiry(NamedTuple):
    """The bounds of the deadline of an entry."""

    earliest: float
    latest: float

    def overlaps(self, other: "Expiry") -> bool:
        return self.earliest <= other.latest and other.earliest <= self.latest


class Verifier:
    def __init__(self, settings: Settings, runtime: Runtime, cluster: Cluster, process: Process) -> None:
        self._settings = settings
        self._runtime = runtime
        self._cluster = cluster
        self._process = process
        self._permits = threading.Semaphore(settings.verify_concurrency)
        self._suspects: set[bytes] = set()

    def start(self, hits: Mapping[bytes, bytes | None], loader: Loader, codec: Codec) -> None:
        """Verifies the stored bytes of hits, unless too many loaders are running."""
        if not hits or _is_verifying.get() or not self._permits.acquire(blocking=False):
            return
        has_started = False
        try:
            caller = Caller(self._runtime)
            commits = caller.django.commits() if caller.django else []
            work = self._verify(Sample(hits, caller.adapt(snapshot(loader)), codec), commits)
            has_started = caller.context.run(self._runtime.spawn_load, work)
        except Exception as error:
            self._log_failure(error, codec)
        finally:
            if not has_started:
                self._permits.release()

    async def _verify(self, sample: Sample, commits: list[Signal]) -> None:
        _is_verifying.set(True)
        try:
            with contextlib.ExitStack() as permit:
                permit.callback(self._permits.release)
                # A hit may have changes of its caller's transaction, which another connection does not see yet.
                for commit in commits:
                    if not await commit.wait(self._settings.verify_delay):
                        return
                # First: an entry that is stored during the load may be newer than its result.
                entries = await self._look(sample, list(sample.hits))
                differs = await self._compare(sample, list(sample.hits))
                suspects = {name: it for name, it in entries.items() if differs.get(name)}
                if all(it.latest < math.inf for it in suspects.values()):
                    permit.close()
                self._process.stats.verifications += len(differs)
                suspects = {name: it for name, it in suspects.items() if name not in self._suspects}
                if suspects and len(self._suspects) < SUSPECTS_COUNT_MAX:
                    await self._confirm(sample, suspects)
        except Exception as error:
            self._log_failure(error, sample.codec)

    async def _compare(self, sample: Sample, names: list[bytes]) -> dict[bytes, bool]:
        """Returns true for each name whose source has another value."""
        load, spans = sample.loader(names), self._settings.spans
        values = await (spans.load(names, load) if spans else load)
        return {name: sample.differs(name, value) for name, value in values.items()}

    async def _confirm(self, sample: Sample, suspects: dict[bytes, Expiry]) -> None:
        try:
            self._suspects.update(suspects)
            await self._runtime.sleep(self._settings.verify_delay)
            entries = await self._look(sample, list(suspects))
            kept = [name for name, expiry in entries.items() if expiry.overlaps(suspects[name])]
            endless = [name for name in kept if suspects[name].latest == math.inf]
            differs = await self._compare(sample, endless) if endless else {}
            for name in kept:
                if differs.get(name, True):
                    self._report(name, sample.codec.subject)
        finally:
            self._suspects.difference_update(suspects)

    def _report(self, name: bytes, subject: str) -> None:
        key = f" for the key {name!r:.256}" if self._settings.span_keys else ""
        self._process.warn_once(
            (subject, "mismatch"),
            f"{subject}{key} differs from its source, and was still cached {self._settings.verify_delay:g} seconds "
            "later; an invalidation may be missing. The statistic `mismatches` counts further ones",
        )
        self._process.stats.mismatches += 1

    async def _look(self, sample: Sample, names: list[bytes]) -> dict[bytes, Expiry]:
        """Returns the entries of the cluster that have the bytes of their hits."""
        if self._cluster.is_closed:
            return {}
        entries, asked_at = {}, monotonic()
        for name, reply in zip(names, await self._cluster.peek_briefly(names), strict=True):
            match reply:
                case [b"value" | b"stale", stored, _, lives_ms]:
                    pass
                case [b"negative", lives_ms]:
                    stored = None
                case _:
                    continue
            if stored == sample.hits[name]:
                seconds = math.inf if lives_ms < 0 else lives_ms / 1000
                entries[name] = Expiry(asked_at + seconds, monotonic() + seconds + DRIFT_SECONDS_MAX)
        return entries

    def _log_failure(self, error: Exception, codec: Codec) -> None:
        raise_interruption(error)
        # Messages of errors often quote data.
        message = f"a verification failed: {type(error).__qualname__}"
        self._process.warn_once(message, message)
        log.debug("cache %s: %s was not verified", self._settings.name, codec.subject, exc_info=True)
