"""Settings of a cache, and the lifetimes of its entries."""

import math
import random
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from types import EllipsisType
from typing import TYPE_CHECKING, TypeAlias, TypedDict, get_args

from ._address import Address
from ._codec import CodecName, CustomCodec
from ._values.format import Compression, is_absence, is_marker, stamped

if TYPE_CHECKING:
    from ._telemetry import Spans

Seconds: TypeAlias = float | timedelta
# None: no deadline. `...`: the setting of the cache.
Ttl: TypeAlias = Seconds | EllipsisType | None
Tags: TypeAlias = Iterable[str | bytes]

# Limits of the server.
TAGS_COUNT_MAX = 32
LEASE_SECONDS_MAX = 600

NOT_FOUND_SECONDS = 60


class Options(TypedDict, total=False):
    """Keyword arguments of a cache. Times are seconds, or `timedelta`."""

    ttl: Seconds | None
    """Time to live of a value; None: unlimited. Default: 600."""
    soft_ttl: Seconds | None
    """Age from which one caller reloads a value, while the others get the old one. Default: None."""
    background_reload: bool
    """Reloads run in another thread or task, and no caller waits. Only for loaders that use nothing of their caller,
    such as its database session or its thread's language. Default: `background_load`."""
    background_load: bool
    """The loaders of `AsyncCache` run in their own tasks, which continue if the caller is cancelled. Only for loaders
    that use nothing of their caller. Default: False."""
    not_found_ttl: Seconds
    """Time to live of the information that a loader returned None. Default: 60, or `ttl` if that is less."""
    jitter: float
    """Each time to live is randomly shorter by up to this fraction. Default: 0.1."""
    near_bytes: int
    """Size of the near cache in each process. Default: 0, no near cache."""
    max_staleness: Seconds
    """Maximum lag of the near cache. Default: 0.2."""
    codec: CodecName | CustomCodec
    """Default: "msgpack". With "pickle", whoever can write to the cluster can run code in this process."""
    lease: Seconds
    """Time for which others wait for a loader. Then the next caller loads too. Default: 12."""
    timeout: Seconds
    """Time after which a loader is called without the cluster. Other calls fail after five times as long.
    Default: 1."""
    prefer_leader: bool
    """Uses the URL of the database's leader, if it is among the URLs, so that requests are not forwarded. The node
    changes at most once a minute. No call fails because of that, but the near cache starts empty. Default: False."""
    degraded_loads_max: int
    """Number of loaders that may run at once without the cluster. Default: 16."""
    pending_invalidations_max: int
    """Number of unconfirmed invalidations that are retried. Default: 65,536."""
    compression: Compression
    """Compression of values from 2 KiB. "none" leaves it to the nodes, whose dictionary needs plain values. A cache
    reads values with any compression. Default: "zstd"."""
    extra_rows: bool
    """The loaders of many keys return more rows than were requested on purpose. So the keys that they leave out are
    still cached as None. Default: False."""
    refreshes_max: int
    """Number of periodic refreshes that may run at once. Default: 4."""
    metrics: bool
    """Exports the statistics through the global meter provider of OpenTelemetry. Default: False."""
    spans: bool
    """Creates spans for loads and requests, with the global tracer provider of OpenTelemetry. Default: False."""
    span_keys: bool
    """Adds the key to each span, or the first of several, and to the warning of `verify`. Default: False."""
    verify: float
    """Share of the hits, from 0 to 1, whose loader also runs in the background, to find values that differ from their
    source. Only for loaders without side effects, which use nothing of their caller. Default: 0."""
    verify_delay: Seconds
    """A difference counts if the same entry is still cached after this time. Default: 5."""
    verify_concurrency: int
    """Number of verifying loaders that may run at once. Further samples are skipped. Default: 2."""


@dataclass(frozen=True)
class Route:
    """The settings of a connection."""

    addresses: Sequence[Address]
    timeout: float
    is_tracked: bool
    prefers_leader: bool = False
    connect_timeout: float | None = None
    """None: `timeout`."""


@dataclass(frozen=True, slots=True)
class Lifetime:
    """Deadlines and tags for entries that will be stored."""

    ttl: float | None
    soft_ttl: float | None
    not_found_ttl: float | None
    """None: the default, which depends on `ttl`."""
    jitter: float
    tags: Sequence[bytes]
    period: float | None = None
    """That of a periodic refresh. It is a soft deadline without jitter."""

    def arguments(self, stored: bytes | None) -> list[bytes]:
        """Returns the value and the options for `HOARD.SET` and `HOARD.FILL`. None is a missing value."""
        # One random number for both deadlines keeps their ratio.
        factor = 1 - self.jitter * random.random()
        if stored is None or is_absence(stored):
            seconds = self.not_found_ttl or min(NOT_FOUND_SECONDS, self.ttl or math.inf)
            arguments = [stored] if stored else [b"", b"NEGATIVE"]
            arguments += b"PX", milliseconds(min(seconds * factor, self.period or math.inf))
        else:
            arguments = [stored]
            if self.ttl is not None:
                arguments += b"PX", milliseconds(self.ttl * factor)
            soft = self.period or (None if self.soft_ttl is None else self.soft_ttl * factor)
            if soft is not None and (self.ttl is None or soft < self.ttl * factor):
                arguments[0] = stored if is_marker(stored) else stamped(stored, self.tags)
                arguments += b"SOFT", milliseconds(soft)
        if self.tags:
            arguments += b"TAGS", b"%d" % len(self.tags), *self.tags
        return arguments


class Settings:
    # These are not options of `Cache`.
    waits_for_restart = True
    """False: a call fails as soon as no address accepts a connection."""
    skips_uncommitted = True
    """False: loaders decide themselves if their transaction lets a result be cached."""
    patience: float | None = None
    """The time after which calls without a loader fail, if that is no multiple of `timeout`."""
    connect_timeout: float | None = None
    label: str | None = None
    """Replaces the name in metrics and spans."""

    def __init__(self, urls: str | Sequence[str], name: str, options: Options, label: str | None = None) -> None:
        check_options(options, ["type", *Options.__annotations__])
        if not name or ":" in name:
            raise ValueError(f"the name of a cache must not be empty or contain ':', but is {name!r}")
        self.name, self.label = name, label
        self.prefix = name.encode() + b":"
        self.addresses = [Address.parse(url) for url in ([urls] if isinstance(urls, str) else urls)]
        if len({address.database for address in self.addresses}) != 1:
            raise ValueError("a cache needs at least one address, and the same database in all")
        self.is_memory = any(address.is_memory for address in self.addresses)
        if self.is_memory and len(set(self.addresses)) > 1:
            raise ValueError("memory:// must be the only address of a cache")
        self.databases = frozenset((address.label, address.database) for address in self.addresses)
        """Caches that have one of these in common have the same keys."""
        self.codec = options.get("codec", "msgpack")
        self.compression = _compression(options.get("compression", "zstd"))
        self.background_load = _flag("background_load", options.get("background_load", False))
        self.background_reload = _flag("background_reload", options.get("background_reload", self.background_load))
        self.near_bytes = _count("near_bytes", options.get("near_bytes", 0), 0)
        self.max_staleness = _seconds("max_staleness", options.get("max_staleness", 0.2))
        self.lease = _seconds("lease", options.get("lease", 12))
        self.timeout = _seconds("timeout", options.get("timeout", 1))
        self.prefer_leader = _flag("prefer_leader", options.get("prefer_leader", False))
        self.degraded_loads_max = _count("degraded_loads_max", options.get("degraded_loads_max", 16), 1)
        self.pending_max = _count("pending_invalidations_max", options.get("pending_invalidations_max", 1 << 16), 0)
        self.extra_rows = _flag("extra_rows", options.get("extra_rows", False))
        self.refreshes_max = _count("refreshes_max", options.get("refreshes_max", 4), 1)
        self.verify = _share("verify", options.get("verify", 0))
        self.verify_delay = _seconds("verify_delay", options.get("verify_delay", 5))
        self.verify_concurrency = _count("verify_concurrency", options.get("verify_concurrency", 2), 1)
        self.metrics = _flag("metrics", options.get("metrics", False))
        self.span_keys = _flag("span_keys", options.get("span_keys", False))
        self.spans: Spans | None = None
        if (has_spans := _flag("spans", options.get("spans", False))) or self.metrics:
            # Also for metrics, so that a missing package fails the constructor.
            from . import _telemetry

            attributes = {"scatterhoard.cache": label or name}
            self.spans = _telemetry.Spans(attributes, has_keys=self.span_keys) if has_spans else None
        self._default = Lifetime(
            ttl=_deadline("ttl", options.get("ttl", 600), None),
            soft_ttl=_deadline("soft_ttl", options.get("soft_ttl"), None),
            not_found_ttl=_seconds("not_found_ttl", options["not_found_ttl"]) if "not_found_ttl" in options else None,
            jitter=options.get("jitter", 0.1),
            tags=(),
        )
        if not 0 <= self._default.jitter <= 1:
            raise ValueError("jitter must be between 0 and 1")
        if self.lease > LEASE_SECONDS_MAX:
            raise ValueError(f"lease must be at most {LEASE_SECONDS_MAX} seconds")
        if self.max_staleness < 0.004:
            raise ValueError("max_staleness must be at least 0.004 seconds")

    def lifetime(self, ttl: Ttl, soft_ttl: Ttl, tags: Tags) -> Lifetime:
        default = self._default
        if ttl is ... and soft_ttl is ... and tags == ():
            return default
        encoded = encode_tags(tags)
        if len(encoded) > TAGS_COUNT_MAX:
            raise ValueError(f"a value has at most {TAGS_COUNT_MAX} tags, not {len(encoded)}")
        hard, soft = _deadline("ttl", ttl, default.ttl), _deadline("soft_ttl", soft_ttl, default.soft_ttl)
        return Lifetime(hard, soft, default.not_found_ttl, default.jitter, encoded)

    def refreshed_lifetime(self, period: float, ttl: Ttl, tags: Tags) -> Lifetime:
        if ttl is ... and self._default.ttl is not None:
            ttl = max(self._default.ttl, 2 * period)
        return replace(self.lifetime(ttl, None, tags), period=period)


def check_options(given: Iterable[str], known: Sequence[str]) -> None:
    if unknown := set(given).difference(known):
        raise TypeError(f"unknown option {min(unknown)}; there are {', '.join(known)}")


def encode_tags(tags: Tags) -> list[bytes]:
    if isinstance(tags, str | bytes):
        raise TypeError(f"tags must be a list, as in tags=[{tags!r}]")
    if not isinstance(tags, Iterable):
        advice = "; only `cached` takes a function" if callable(tags) else ""
        raise TypeError(f"tags must be a list, not {type(tags).__qualname__}{advice}")
    encoded = [tag.encode() if isinstance(tag, str) else tag for tag in tags]
    if not all(isinstance(tag, bytes) for tag in encoded):
        raise TypeError("a tag must be a str or bytes")
    return encoded


def milliseconds(seconds: float) -> bytes:
    return b"%d" % max(1, seconds * 1000)


def _seconds(name: str, time: Seconds) -> float:
    seconds = time.total_seconds() if isinstance(time, timedelta) else time
    if not isinstance(seconds, int | float):
        raise TypeError(f"{name} must be seconds or a timedelta, not {time!r}")
    if not 0 < seconds < math.inf:
        raise ValueError(f"{name} must be positive and finite, not {time!r}")
    return seconds


def _deadline(name: str, time: Ttl, default: float | None) -> float | None:
    if isinstance(time, EllipsisType):
        return default
    return None if time is None or time == math.inf else _seconds(name, time)


def _count(name: str, count: int, count_min: int) -> int:
    if not isinstance(count, int) or count < count_min:
        raise ValueError(f"{name} must be an integer of at least {count_min}, not {count!r}")
    return count


def _share(name: str, share: float) -> float:
    if not isinstance(share, int | float) or not 0 <= share <= 1:
        raise ValueError(f"{name} must be a number from 0 to 1, not {share!r}")
    return share


def _compression(choice: Compression) -> Compression:
    if choice not in get_args(Compression):
        raise ValueError(f"compression must be 'zstd' or 'none', not {choice!r}")
    return choice


def _flag(name: str, flag: bool) -> bool:
    if not isinstance(flag, bool):
        raise TypeError(f"{name} must be True or False, not {flag!r}")
    return flag
