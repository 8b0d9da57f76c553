"""The state of a cache that all threads and event loops of a process share."""

from asyncio import CancelledError
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any, NamedTuple

from .._codec import OTHER_CODEC, Codec, Unreadable, codec_of
from .._connection.cluster import log
from .._connection.outage import PendingInvalidations
from .._interruption import raise_interruption
from .._near import Nears
from .._settings import Settings
from .._stats import Stats
from .._values.exact import Altered
from .late import LateLoads
from .uncached import UncachedKeys

# Beyond this, warnings are repeated. Programs can create any number of types.
WARNINGS_COUNT_MAX = 1000
# Beyond this, the keys of cancelled loads are forgotten.
CANCELLED_COUNT_MAX = 10_000


class Encoded(NamedTuple):
    stored: dict[bytes, bytes | None]
    rejected: list[bytes]
    error: Exception | None
    """For the caller of a write, after the old values of the rejected keys are removed."""


class Process:
    def __init__(self, settings: Settings) -> None:
        self.stats = Stats()
        self.pending = PendingInvalidations(settings.pending_max, settings.databases)
        self.late = LateLoads(settings)
        self.uncached = UncachedKeys()
        self.nears = Nears()
        self.record_load_seconds: Callable[[float], None] | None = None
        if settings.metrics:
            from .._telemetry.metrics import Source, export

            source = Source(settings.label or settings.name, self.stats, settings.near_bytes > 0)
            self.record_load_seconds = export(source, self.nears)
        self._name = settings.name
        self._warned: set[Hashable] = set()
        self._loads_in_background = settings.background_load
        # The hashes of the names whose last load was cancelled.
        self._cancelled: set[int] = set()

    def warn_once(self, topic: Hashable, message: str) -> None:
        if topic not in self._warned:
            if len(self._warned) < WARNINGS_COUNT_MAX:
                self._warned.add(topic)
            log.warning("cache %s: %s", self._name, message)

    def record_cancelled_load(self, names: Sequence[bytes], codec: Codec, error: BaseException) -> None:
        if not self._cancelled.isdisjoint(map(hash, names)):
            advice = "give its callers more time"
            if isinstance(error, CancelledError):
                advice += ", or raise `lease`" if self._loads_in_background else ", or set background_load=True"
            message = f"{codec.subject} is not cached: the loads of its key are repeatedly cancelled; {advice}"
            self.warn_once((codec.subject, "cancelled"), message)
        if len(self._cancelled) > CANCELLED_COUNT_MAX:
            self._cancelled.clear()
        self._cancelled.update(map(hash, names))

    def record_completed_load(self, names: Sequence[bytes]) -> None:
        self._cancelled.difference_update(map(hash, names))

    def encode_written(self, values: Mapping[bytes, Any], codec: Codec) -> Encoded:
        stored, failure = {}, None
        for name, value in values.items():
            try:
                stored[name] = codec.encode_optional(value)
            except Altered as error:
                self._warn_of_value(value, codec, error)
            except Exception as error:
                raise_interruption(error)
                failure = error
        return Encoded(stored, [name for name in values if name not in stored], failure)

    def encode_loaded(self, values: dict[bytes, Any], codec: Codec) -> dict[bytes, bytes | None]:
        """Returns the values that can be cached, and replaces them in `values` by the objects that readers get."""
        encoded = {}
        for name, value in values.items():
            try:
                stored = codec.encode_optional(value)
                values[name], encoded[name] = None if stored is None else codec.decode(stored), stored
            except Exception as error:
                raise_interruption(error)
                self._warn_of_value(value, codec, error)
        return encoded

    def log_unreadable(self, stored: bytes, codec: Codec, error: Unreadable) -> None:
        own, other = codec_of(bytes([codec.header])), codec_of(stored)
        if other != own:
            self.warn_once(
                "codec",
                f"a stored value has the codec {other}, but this cache uses {own}; such values are misses, and loads "
                "replace them. Use one codec for each name of a cache",
            )
        log.debug("cache %s: a stored value is unreadable: %s", self._name, error)

    def _warn_of_value(self, value: Any, codec: Codec, error: Exception) -> None:
        advice = "" if str(error).endswith(OTHER_CODEC) else "; change the value, or use your own codec"
        self.warn_once((codec.subject, type(value).__name__), f"{codec.subject} is not cached: {error}{advice}")
