"""The two kinds of keys in the cluster, and its outages.

A *result* never changes, so it always uses a near cache. A *bell* is a random value for a table. A commit of the ORM
deletes it, and a reader that finds another value checks the table early. Bells only shorten staleness: a lost or a
restored one never breaks the bound. So a failed deletion is not retried.

After one failure, calls do not use the cluster until a request in the background has succeeded.
"""

import os
from collections.abc import Callable, Collection, Sequence
from typing import Any

import msgspec

from .._clock import monotonic
from .._codec import Codec
from .._resp import Command, Reply
from .._runtime import LoaderCall
from .._threads import run
from ..cache import Cache
from ..errors import Error, Refused, Unavailable
from .drivers import Result
from .options import Settings
from .reports import Uncached

NEAR_BYTES_DEFAULT = 16 << 20
# The near cache may keep a result for any time. This only spaces its probes.
RESULT_PROOF_SECONDS = 60
BELL_MILLISECONDS = b"3600000"
RETRY_SECONDS = 1.0


class ResultCodec:
    encode = staticmethod(msgspec.msgpack.encode)
    decode = staticmethod(msgspec.msgpack.Decoder(Result).decode)


class BellCodec(Codec):
    def decode(self, stored: bytes) -> bytes:
        return stored


class Store:
    def __init__(self, urls: str | Sequence[str], settings: Settings) -> None:
        timeout = min(settings.timeout, settings.max_staleness)
        self._bells: Cache[Any] = Cache(
            urls, settings.name, timeout=timeout, near_bytes=settings.near_bytes and 1 << 20
        )
        self._results: Cache[Any] = Cache(
            urls,
            settings.name,
            timeout=timeout,
            lease=settings.lease,
            codec=ResultCodec(),
            near_bytes=settings.near_bytes or NEAR_BYTES_DEFAULT,
            max_staleness=RESULT_PROOF_SECONDS,
            # The application's connections limit its queries, as they do without a cache.
            degraded_loads_max=1 << 30,
        )
        self._bells._settings.waits_for_restart = self._results._settings.waits_for_restart = False
        self._bell_codec = BellCodec("msgpack")
        self._outage: str | None = None
        self._retry_at = 0.0

    def close(self) -> None:
        self._bells.close()
        self._results.close()

    def bells(self, tables: Sequence[str]) -> list[bytes]:
        """Raises `Uncached` during an outage."""
        if outage := self._outage:
            self._retry(tables)
            raise Uncached(outage)
        names = [self._bell(it) for it in tables]
        found = self._bells._last_core.get_near_many(names, self._bell_codec)
        if unknown := [it for it in names if it not in found]:
            found |= run(self._read_bells(unknown))
        return [found[it] for it in names]

    def ring(self, tables: Collection[str]) -> None:
        """Waits for at most the timeout."""
        if self._outage:
            self._retry(tables)
        else:
            run(self._delete_bells(tables))

    def get_or_load(self, key: str, loader: Callable[[], Result], ttl: float) -> Result:
        """An exception of the loader reaches only its caller: the others have connections of their own."""
        cache = self._results
        name = b"%bresult:%b" % (cache._prefix, key.encode())
        if isinstance(near := cache._last_core.get_near(name, cache._codec), Result):
            return near
        errors = []

        async def load(_: list[bytes]) -> dict[bytes, Result]:
            try:
                return {name: await LoaderCall(loader)}
            except Exception as error:
                errors.append(error)
                return {}

        core, lifetime = cache._core(), cache._settings.lifetime(ttl, ..., ())
        try:
            result: Result | None = run(core.get_or_load([name], load, cache._codec, lifetime))[name]
        except Error as error:
            raise Uncached(self._begin_outage(error)) from None
        if core.cluster.is_failing:
            self._begin_outage(None)
        if result is None:
            raise errors.pop() if errors else Uncached("another program has used the key of the result")
        return result

    def _bell(self, table: str) -> bytes:
        return b"%bbell:%b" % (self._bells._prefix, table.encode())

    async def _read_bells(self, names: list[bytes]) -> dict[bytes, bytes]:
        cluster = self._bells._core().cluster
        replies = self._checked(await cluster.peek_briefly(names))
        found = {name: it[1] for name, it in zip(names, replies, strict=True) if it[0] == b"value"}
        # If another process is first, or the cluster is full, the value that was not stored only causes another check.
        created = {name: os.urandom(8).hex().encode() for name in names if name not in found}
        commands: list[Command] = [(b"HOARD.SET", *it, b"PX", BELL_MILLISECONDS, b"NX") for it in created.items()]
        self._checked([it for it in await cluster.attempt(commands) if not isinstance(it, Refused)])
        return found | created

    async def _delete_bells(self, tables: Collection[str]) -> None:
        cluster, names = self._bells._core().cluster, [self._bell(it) for it in tables]
        replies = await cluster.attempt([(b"DEL", it) for it in names])
        cluster.near.remove(names)
        if error := next((it for it in replies if isinstance(it, Error)), None):
            self._begin_outage(error)
        else:
            self._outage = None

    def _checked(self, replies: list[Reply]) -> list[Reply]:
        for reply in replies:
            if isinstance(reply, Error):
                raise Uncached(self._begin_outage(reply))
        return replies

    def _begin_outage(self, error: Error | None) -> str:
        # The log has the cause of an unavailable cluster, which varies too much for a reason.
        is_lasting = error is not None and not isinstance(error, Unavailable)
        self._outage = reason = f"the cluster cannot be used: {error}" if is_lasting else "the cluster is unavailable"
        return reason

    def _retry(self, tables: Collection[str]) -> None:
        if (now := monotonic()) >= self._retry_at:
            self._retry_at = now + RETRY_SECONDS
            self._bells._core().runtime.spawn(self._delete_bells(tables))
