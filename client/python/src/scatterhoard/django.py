"""A cache backend for Django.

    CACHES = {"default": {"BACKEND": "scatterhoard.django.ScatterhoardCache", "LOCATION": "redis://localhost:6379/1"}}

`LOCATION` may be a list, or have several URLs with commas between them. `OPTIONS` are those of `Cache` except `ttl`
and `type`, and its `name`, by default "django".
"""

import re
from collections.abc import Iterable, Sequence
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured

from ._base import load_one
from ._codec import Codec
from ._keys import encode_key
from ._loading import Core
from ._resp import Command, Reply
from ._settings import Lifetime, Options, check_options, milliseconds
from ._stats import Stats
from ._threads import run
from .cache import Cache
from .errors import Refused

# It returns text, because the numbers of Lua are not exact above 2^53.
INCREMENT = b"""
if redis.call('EXISTS', KEYS[1]) == 0 then return false end
redis.call('INCRBY', KEYS[1], ARGV[1])
return redis.call('GET', KEYS[1])
"""
INTEGER = re.compile(rb"-?[0-9]{1,19}")
OPTIONS = ["name", *(option for option in Options.__annotations__ if option != "ttl")]

# Django creates a backend for each thread and async context. They share the connection, the loads and the near cache.
_caches: dict[str, Cache[Any]] = {}


class CounterCodec(Codec):
    """Stores integers as text, so that the server can increment them."""

    def encode_optional(self, value: Any) -> bytes:
        """For Django, None is a value."""
        return self.encode(value)

    def encode(self, value: Any) -> bytes:
        return b"%d" % value if type(value) is int and value.bit_length() < 64 else super().encode(value)

    def decode(self, stored: bytes) -> Any:
        return int(stored) if INTEGER.fullmatch(stored) else super().decode(stored)


class ScatterhoardCache(BaseCache):
    def __init__(self, location: str | Sequence[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        urls = [url.strip() for url in re.split("[;,]", location)] if isinstance(location, str) else list(location)
        options = {"name": "django", "codec": "pickle", "jitter": 0, **params.get("OPTIONS", {})}
        # Options of all backends, which do not apply to this one.
        options.pop("MAX_ENTRIES", None)
        options.pop("CULL_FREQUENCY", None)
        if "ttl" in options:
            raise ImproperlyConfigured("use TIMEOUT in place of the option ttl")
        identity = repr((urls, sorted(options.items())))
        try:
            check_options(options, OPTIONS)
            self._cache = _caches.get(identity) or _caches.setdefault(identity, Cache(urls, **options))
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"invalid settings of a Scatterhoard cache: {error}") from error
        self._codec = CounterCodec(options["codec"])

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        name = self._name(key, version)
        value = self._cache._last_core.get_near(name, self._codec)
        return run(self._core.get([name], self._codec)).get(name, default) if value is ... else value

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        names = {self._name(key, version): key for key in keys}
        values = self._core.get_near_many(names, self._codec)
        values |= run(self._core.get([name for name in names if name not in values], self._codec))
        return {key: values[name] for name, key in names.items() if name in values}

    def get_or_set(self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> Any:
        """Of all concurrent callers in all processes, one calls `default`. It also works while the cluster is down."""
        name, lifetime = self._name(key, version), self._lifetime(timeout)
        if lifetime is None:
            return super().get_or_set(key, default, timeout, version)
        value = self._cache._last_core.get_near(name, self._codec)
        if value is ...:
            load = load_one(default if callable(default) else lambda: default)
            return run(self._core.get_or_load([name], load, self._codec, lifetime, prefers_stored=True))[name]
        return value

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        self.set_many({key: value}, timeout, version)

    def set_many(self, data: dict[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> list[Any]:
        values = {self._name(key, version): value for key, value in data.items()}
        lifetime = self._lifetime(timeout)
        if lifetime is None:
            run(self._core.delete(list(values)))
        else:
            run(self._core.store(self._core.process.encode_written(values, self._codec), lifetime))
        return []

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        name, lifetime = self._name(key, version), self._lifetime(timeout)
        if lifetime is None:
            return not self._write(name, (b"EXISTS", name))
        return (
            self._write(name, (b"HOARD.SET", name, *lifetime.arguments(self._codec.encode(value)), b"NX")) is not None
        )

    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        name, lifetime = self._name(key, version), self._lifetime(timeout)
        if lifetime is None:
            return run(self._core.delete([name])) > 0
        if lifetime.ttl is None:
            # PERSIST also returns 0 for a key that has no deadline.
            return bool(self._write(name, (b"PERSIST", name), (b"EXISTS", name)))
        return bool(self._write(name, (b"PEXPIRE", name, milliseconds(lifetime.ttl))))

    def incr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        """Atomic, for integers of 64 bits. Keeps the time to live."""
        name = self._name(key, version)
        try:
            value = self._write(name, (b"EVAL", INCREMENT, b"1", name, str(delta).encode()))
        except Refused as error:
            if "not an integer" in str(error):
                raise TypeError(f"the value of {key!r} and the delta must be integers of 64 bits") from error
            raise
        if value is None:
            raise ValueError(f"Key '{key}' not found")
        return int(value)

    def delete(self, key: Any, version: int | None = None) -> bool:
        return run(self._core.delete([self._name(key, version)])) > 0

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        run(self._core.delete([self._name(key, version) for key in keys]))

    def clear(self) -> None:
        """Removes the keys of all backends with this `name`, and no others."""
        self._cache.clear()

    def stats(self) -> Stats:
        return self._cache.stats()

    # The base class composes the following from calls for single keys, which are neither atomic nor one load.

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await sync_to_async(self.get_many)(keys, version)

    async def aget_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> Any:
        return await sync_to_async(self.get_or_set)(key, default, timeout, version)

    async def aset_many(
        self, data: dict[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None
    ) -> list[Any]:
        return await sync_to_async(self.set_many)(data, timeout, version)

    async def aincr(self, key: Any, delta: int = 1, version: int | None = None) -> int:
        return await sync_to_async(self.incr)(key, delta, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        await sync_to_async(self.delete_many)(keys, version)

    @property
    def _core(self) -> Core:
        return self._cache._core()

    def _name(self, key: Any, version: int | None) -> bytes:
        return self._cache._prefix + encode_key(self.make_and_validate_key(key, version=version))

    def _lifetime(self, timeout: Any) -> Lifetime | None:
        """Returns None if a value would expire at once."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is not None and seconds <= 0 else self._cache._settings.lifetime(seconds, ..., ())

    def _write(self, name: bytes, *commands: Command) -> Reply:
        """Returns the last reply."""
        return run(self._core.cluster.update(name, commands))[-1]
