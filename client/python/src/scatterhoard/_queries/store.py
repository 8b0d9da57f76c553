"""The two kinds of keys in the cluster, and its outages.

A *result* never changes, so it always uses a near cache. A *bell* is a random value for a table. A commit of the ORM
deletes it, and a reader that finds another value checks the table early. Bells only shorten staleness: a lost or a
restored one never breaks the bound.

After one failure, a deletion is pending, which the cache retries in the background. Until it is confirmed, no call
waits for the cluster.
"""

import contextlib
import os
from collections.abc import Callable, Collection, Sequence
from typing import Any

import msgspec

from .._codec import Codec
from .._connection.cluster import Cluster, raise_errors
from .._runtime import LoaderCall
from .._runtime.threads import run
from .._values.format import wrap
from ..cache import Cache
from ..errors import Error, InDoubt, Refused, Unavailable
from .drivers import Result
from .options import Settings
from .reports import Uncached

NEAR_BYTES_DEFAULT = 16 << 20
# The near cache may keep a result for any time. This only spaces its probes.
RESULT_PROOF_SECONDS = 60
# Starting to decompress takes a tenth of the time of a small hit.
COMPRESSED_BYTES_MIN = 32 << 10
BELL_MILLISECONDS = b"3600000"
UNAVAILABLE = "the cluster is unavailable"


class ResultCodec(Codec):
    def __init__(self) -> None:
        super().__init__("msgpack", Result, "a result")

    def encode(self, value: Result) -> bytes:
        body = msgspec.msgpack.encode(value)
        return wrap(self.header, body, b"", "zstd" if len(body) >= COMPRESSED_BYTES_MIN else "none")


class BellCodec(Codec):
    def decode(self, stored: bytes) -> bytes:
        return stored


class Store:
    def __init__(self, urls: str | Sequence[str], settings: Settings) -> None:
        timeout = min(settings.timeout, settings.max_staleness)
        self._bells: Cache[Any] = Cache(
            urls,
            settings.name,
            timeout=timeout,
            prefer_leader=settings.prefer_leader,
            near_bytes=settings.near_bytes and 1 << 20,
        )
        self._results: Cache[Any] = Cache(
            urls,
            settings.name,
            timeout=timeout,
            prefer_leader=settings.prefer_leader,
            lease=settings.lease,
            near_bytes=settings.near_bytes or NEAR_BYTES_DEFAULT,
            max_staleness=RESULT_PROOF_SECONDS,
            # The application's connections limit its queries, as they do without a cache.
            degraded_loads_max=1 << 30,
        )
        self._bells._settings.waits_for_restart = self._results._settings.waits_for_restart = False
        self._results._settings.skips_uncommitted = False
        self._result_codec = ResultCodec()
        self._bell_codec = BellCodec("msgpack")
        self._outage = UNAVAILABLE

    def close(self) -> None:
        self._results.close()
        with contextlib.suppress(InDoubt):
            self._bells.close()

    def bells(self, tables: Sequence[str]) -> list[bytes]:
        """Raises `Uncached` during an outage."""
        core, names = self._bells._core(), [self._bell(it) for it in tables]
        if core.pending.numbers:
            raise Uncached(self._outage)
        found = core.get_near_many(names, self._bell_codec)
        if unknown := [it for it in names if it not in found]:
            try:
                found |= run(_read_bells(core.cluster, unknown))
            except Error as error:
                raise Uncached(self._begin_outage(error, unknown)) from None
        return [found[it] for it in names]

    def ring(self, tables: Collection[str]) -> None:
        """Waits for at most the timeout."""
        core, names = self._bells._core(), [self._bell(it) for it in tables]
        if core.pending.numbers:
            core.cluster.delete_later(names)
            return
        try:
            raise_errors(run(core.cluster.attempt([(b"DEL", it) for it in names])))
        except Error as error:
            self._begin_outage(error, names)
        core.near.remove(names)

    def get_or_load(self, key: str, loader: Callable[[], Result], ttl: float, patience: float) -> Result:
        """An exception of the loader reaches only its caller: the others have connections of their own."""
        cache, codec = self._results, self._result_codec
        name = b"%bresult:%b" % (cache._prefix, key.encode())
        if isinstance(near := cache._last_core.get_near(name, codec), Result):
            return near
        errors = []

        async def load(_: list[bytes]) -> dict[bytes, Result]:
            try:
                return {name: await LoaderCall(loader)}
            except Exception as error:
                errors.append(error)
                return {}

        core, lifetime = cache._core(), cache._settings.lifetime(ttl, ..., ())
        # This name has the partition of the result, but no value.
        probe = [b"%bprobe:{%b}" % (cache._prefix, name)]
        try:
            result: Result | None = run(core.get_or_load([name], load, codec, lifetime, patience=patience))[name]
        except Error as error:
            raise Uncached(self._begin_outage(error, probe)) from None
        if core.cluster.is_failing:
            self._begin_outage(Unavailable(), probe)
        if result is None:
            raise errors.pop() if errors else Uncached("another program has used the key of the result")
        return result

    def _bell(self, table: str) -> bytes:
        return b"%bbell:%b" % (self._bells._prefix, table.encode())

    def _begin_outage(self, error: Error, names: Sequence[bytes]) -> str:
        """It lasts until the cluster has confirmed the deletion of the names."""
        # The log has the cause of an unavailable cluster, which varies too much for a reason.
        self._outage = UNAVAILABLE if isinstance(error, Unavailable) else f"the cluster cannot be used: {error}"
        self._bells._core().cluster.delete_later(names)
        return self._outage


async def _read_bells(cluster: Cluster, names: list[bytes]) -> dict[bytes, bytes]:
    replies = raise_errors(await cluster.peek_briefly(names))
    found = {name: it[1] for name, it in zip(names, replies, strict=True) if it[0] == b"value"}
    # If another process is first, or the cluster is full, the value that was not stored only causes another check.
    created = {name: os.urandom(8).hex().encode() for name in names if name not in found}
    if commands := [(b"HOARD.SET", *it, b"PX", BELL_MILLISECONDS, b"NX") for it in created.items()]:
        raise_errors([it for it in await cluster.attempt(commands) if not isinstance(it, Refused)])
    return found | created
