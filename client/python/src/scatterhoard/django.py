"""A cache backend for Django, and `Writes` for its models.

    CACHES = {"default": {"BACKEND": "scatterhoard.django.ScatterhoardCache", "LOCATION": "redis://localhost:6379/1"}}

`LOCATION` may be a list, or have several URLs with commas between them. `OPTIONS` are those of `Cache` except `ttl`
and `type`; its `name`, by default "django"; and from django-redis `IGNORE_EXCEPTIONS`, `SOCKET_TIMEOUT`,
`SOCKET_CONNECT_TIMEOUT` and the default `CLIENT_CLASS`.
"""

import asyncio
import functools
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from datetime import datetime, timedelta
from typing import Any, TypeVar, cast

import redis
from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.cache import DEFAULT_CACHE_ALIAS, caches
from django.core.cache.backends.base import DEFAULT_TIMEOUT, BaseCache
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

from ._base import load_one
from ._codec import Codec
from ._connection.cluster import marker_of
from ._connection.scripts import INCREMENT
from ._django.client import OPTIONS as CLIENT_OPTIONS
from ._django.client import Client
from ._django.lock import Lock
from ._django.rows import ModelRow as ModelRow
from ._django.writes import AsyncWrites as AsyncWrites
from ._django.writes import Writes as Writes
from ._glob import escape
from ._interruption import interruption
from ._keys import encode_key
from ._loading.background import observe_transactions
from ._loading.core import Core
from ._loading.verify import chance
from ._resp import Command, Reply
from ._runtime.threads import caller, run
from ._settings import Lifetime, Options, Tags, check_options, encode_tags, milliseconds
from ._stats import Stats
from .cache import Cache
from .errors import Error, PermissionDenied, Refused, Unavailable

F = TypeVar("F", bound=Callable[..., Any])
T = TypeVar("T")

INTEGER = re.compile(rb"-?[0-9]{1,19}")
OPTIONS = ["name", *(it for it in Options.__annotations__ if it != "ttl"), "IGNORE_EXCEPTIONS", *CLIENT_OPTIONS]
# Apps that need the writes of other workers at once, with the setting that names their cache.
STRICT_APPS = {"cachalot": "CACHALOT_CACHE", "django_ratelimit": "RATELIMIT_USE_CACHE", "axes": "AXES_CACHE"}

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


def _if_ignored(result: Callable[[], Any]) -> Callable[[F], F]:
    """Gives a method its result for an error that `IGNORE_EXCEPTIONS` ignores."""

    def decorate(method: F) -> F:
        @functools.wraps(method)
        def call(self: "ScatterhoardCache", *args: Any, **kwargs: Any) -> Any:
            try:
                return method(self, *args, **kwargs)
            except Error as error:
                self._raise_unless_ignored(error)
                return result()

        return cast(F, call)

    return decorate


class SiteCache(Cache[Any]):
    def __init__(self, urls: Sequence[str], options: dict[str, Any], client: Client, label: str | None) -> None:
        self._label, self._client = label, client
        super().__init__(urls, **options)

    def _attach(self) -> None:
        own, seconds = self._settings, self._client.socket_timeout
        # Otherwise each call of a request would block its worker for seconds.
        own.waits_for_restart = False
        own.patience, own.connect_timeout = seconds, self._client.connect_timeout
        own.timeout = min(own.timeout, seconds or own.timeout)
        super()._attach()


def get_redis_connection(alias: str = DEFAULT_CACHE_ALIAS, write: bool = True) -> redis.Redis:
    """Returns a client of redis-py for the first URL of a cache, like the function of django-redis."""
    return cast(ScatterhoardCache, caches[alias]).client.get_client(write)


def _label_of(location: str | Sequence[str], params: dict[str, Any]) -> str | None:
    """Distinguishes the aliases without a `name` in metrics and spans. Django tells a backend only its settings."""
    options = params.get("OPTIONS", {})
    if "name" in options or not (settings.configured and (options.get("metrics") or options.get("spans"))):
        return None
    for alias, given in settings.CACHES.items():
        if given == {**params, "BACKEND": given.get("BACKEND"), "LOCATION": location}:
            return None if alias == DEFAULT_CACHE_ALIAS else f"django:{alias}"
    return None


def _given(**options: Any) -> dict[str, Any]:
    """Leaves out the defaults, so that a subclass can keep the signatures of Django."""
    return {name: it for name, it in options.items() if it}


def _strict_users(params: dict[str, Any]) -> list[str]:
    """Returns the parts of the site that use this cache, and must not read old values."""
    if not settings.configured:
        return []
    installed = {app.partition(".")[0] for app in settings.INSTALLED_APPS}
    aliases = {app: getattr(settings, setting, "default") for app, setting in STRICT_APPS.items() if app in installed}
    if settings.SESSION_ENGINE.endswith((".cache", ".cached_db")):
        aliases["sessions"] = settings.SESSION_CACHE_ALIAS
    return [
        user for user, alias in aliases.items() if settings.CACHES.get(alias, {}).get("OPTIONS") is params["OPTIONS"]
    ]


class ScatterhoardCache(BaseCache):
    """The interface of Django's caches, and most of that of django-redis.

    If `aset`, `aset_many`, `aincr_version` or an async removal is cancelled while it waits for Django's thread, it
    never runs, and its keys are removed. An `aset` that has begun to connect or send continues, as `AsyncCache.set`.

    A reload that outlasts `lease` replaces a time to live that was set meanwhile.
    """

    def __init__(self, location: str | Sequence[str], params: dict[str, Any]) -> None:
        super().__init__(params)
        urls = [url.strip() for url in re.split("[;,]", location)] if isinstance(location, str) else list(location)
        options = {"name": "django", "codec": "pickle", "jitter": 0, **params.get("OPTIONS", {})}
        # Options of all backends, which do not apply to this one.
        options.pop("MAX_ENTRIES", None)
        options.pop("CULL_FREQUENCY", None)
        site_ignores_errors = settings.configured and getattr(settings, "DJANGO_REDIS_IGNORE_EXCEPTIONS", False)
        self._ignores_errors = options.pop("IGNORE_EXCEPTIONS", site_ignores_errors)
        if "ttl" in options:
            raise ImproperlyConfigured("use TIMEOUT in place of the option ttl")
        label = _label_of(location, params)
        identity = repr((urls, sorted(options.items()), label))
        try:
            check_options(options, OPTIONS)
            self.client = Client.from_options(urls[0] if urls else "", options)
            cache = _caches.get(identity) or SiteCache(urls, options, self.client, label)
            self._cache = _caches.setdefault(identity, cache)
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"invalid settings of a Scatterhoard cache: {error}") from error
        self._codec = CounterCodec(options["codec"], compression=self._cache._settings.compression)
        # Before the first load, so that it knows if its transaction has written.
        observe_transactions()
        reverse = params.get("REVERSE_KEY_FUNCTION")
        self._reverse_key = import_string(reverse) if isinstance(reverse, str) else reverse
        for user in _strict_users(params) if options.get("near_bytes") else ():
            message = f"with near_bytes, {user} may miss a write of another worker; use a cache without that option"
            self._core.process.warn_once(user, message)

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        name = self._name(key, version)
        value = self._cache._last_core.get_near(name, self._codec)
        return self._fetch([name]).get(name, default) if value is ... else value

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        names = {self._name(key, version): key for key in keys}
        values = self._core.get_near_many(names, self._codec)
        values |= self._fetch([name for name in names if name not in values])
        return {key: values[name] for name, key in names.items() if name in values}

    def get_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, tags: Tags = ()
    ) -> Any:
        """Of all concurrent callers in all processes, one calls `default`. It also works while the cluster is down.
        A result is not stored if it has queried a transaction that has uncommitted writes."""
        name, lifetime = self._name(key, version), self._lifetime(timeout, tags)
        if lifetime is None:
            return super().get_or_set(key, default, timeout, version)
        value = self._cache._last_core.get_near(name, self._codec)
        if value is ...:
            load = load_one(default if callable(default) else lambda: default)
            # A constant is a first value, and no source.
            work = self._core.get_or_load(
                [name], load, self._codec, lifetime, prefers_stored=True, is_verifiable=callable(default)
            )
            return run(work)[name]
        if self._cache._verify and callable(default) and chance() < self._cache._verify:
            self._core.verify_near([name], load_one(default), self._codec)
        return value

    # `Any`, here and below, lets a subclass keep the signatures of Django, which return None.
    def set(
        self,
        key: Any,
        value: Any,
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        nx: bool = False,
        xx: bool = False,
        tags: Tags = (),
    ) -> Any:
        """Returns true if the value is stored, or if a timeout of 0 has removed one. With `nx` the key must be missing,
        and with `xx` it must exist."""
        if nx and xx:
            raise ValueError("pass only one of nx and xx")
        if nx:
            return self.add(key, value, timeout, version, **_given(tags=tags))
        if self._lifetime(timeout) is None:
            return self.delete(key, version)
        if xx and (lifetime := self._lifetime(timeout, tags)):
            return self._replace(self._name(key, version), value, lifetime)
        return None if self.set_many({key: value}, timeout, version, **_given(tags=tags)) else True

    def _replace(self, name: bytes, value: Any, lifetime: Lifetime) -> bool:
        values = self._core.process.encode_written({name: value}, self._codec)
        try:
            if values.rejected:
                run(self._core.store(values, lifetime))
                return False
            # The marker of a slow load satisfies `XX`, but is no value.
            command = b"HOARD.SET", name, *lifetime.arguments(values.stored[name]), b"XX"
            return self._lives_ms(name) != 0 and bool(self._write(name, command))
        except Error as error:
            self._raise_unless_ignored(error)
            self._core.cluster.delete_later([name])
            return False

    def set_many(
        self, data: dict[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, tags: Tags = ()
    ) -> list[Any]:
        """Returns the keys that may not be stored."""
        keys, lifetime = {self._name(key, version): key for key in data}, self._lifetime(timeout, tags)
        try:
            if lifetime is None:
                run(self._core.delete(list(keys)))
                return []
            values = self._core.process.encode_written({name: data[key] for name, key in keys.items()}, self._codec)
            run(self._core.store(values, lifetime))
        except Error as error:
            self._raise_unless_ignored(error)
            if isinstance(error, Unavailable):
                self._core.cluster.delete_later(list(keys))
            return list(data)
        return [keys[name] for name in values.rejected]

    @_if_ignored(bool)
    def add(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, tags: Tags = ()
    ) -> bool:
        name, lifetime = self._name(key, version), self._lifetime(timeout, tags)
        if lifetime is None:
            return self._lives_ms(name) == 0
        values = self._core.process.encode_written({name: value}, self._codec)
        if values.error is not None:
            raise values.error
        if values.rejected:
            return False
        return self._add(name, *lifetime.arguments(values.stored[name]))

    def _add(self, name: bytes, *arguments: bytes) -> bool:
        command = b"HOARD.SET", name, *arguments
        if self._write(name, (*command, b"NX")):
            return True
        marker = marker_of(self._peek(name))
        return bool(marker and self._write(name, (*command, b"IFEQ", marker)))

    @_if_ignored(bool)
    def touch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        name, lifetime = self._name(key, version), self._lifetime(timeout)
        if lifetime is None:
            return run(self._core.delete([name])) > 0
        if self._lives_ms(name) == 0:
            return False
        if lifetime.ttl is None:
            # PERSIST also returns 0 for a key that has no deadline.
            return bool(self._write(name, (b"PERSIST", name), (b"EXISTS", name)))
        return bool(self._write(name, (b"PEXPIRE", name, milliseconds(lifetime.ttl))))

    @_if_ignored(lambda: None)
    def incr(self, key: Any, delta: int = 1, version: int | None = None, *, ignore_key_check: bool = False) -> int:
        """Atomic, for integers of 64 bits. Keeps the time to live. With `ignore_key_check`, a missing key starts at 0,
        and never expires."""
        name = self._name(key, version)
        value = self._increment(key, name, delta)
        if value is None and ignore_key_check:
            self._add(name, b"0")
            value = self._increment(key, name, delta)
        if value is None:
            raise ValueError(f"Key '{key}' not found")
        return int(value)

    def _increment(self, key: Any, name: bytes, delta: int) -> Reply:
        try:
            return self._write(name, (b"EVAL", INCREMENT, b"1", name, str(delta).encode()))
        except Refused as error:
            if "not an integer" not in str(error):
                raise
            if not marker_of(self._peek(name)):
                raise TypeError(f"the value of {key!r} and the delta must be integers of 64 bits") from error
            return None

    def incr_version(self, key: Any, delta: int = 1, version: int | None = None, *, tags: Tags = ()) -> int:
        """Keeps the time to live. Like `set`, it gives the value these tags."""
        version = self.version if version is None else version
        try:
            value, lives_ms = self.get(key, ..., version), self.pttl(key, version)
            if value is ... or lives_ms == 0:
                raise ValueError(f"Key '{key}' not found")
            self.set(key, value, lives_ms and lives_ms / 1000, version + delta, **_given(tags=tags))
            self.delete(key, version)
        except BaseException as error:
            if interruption(error) is not None:
                self._invalidate_later([(b"DEL", self._name(key, version))])
            raise
        return version + delta

    @_if_ignored(bool)
    def delete(self, key: Any, version: int | None = None) -> bool:
        return run(self._core.delete([self._name(key, version)])) > 0

    @_if_ignored(lambda: None)
    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> Any:
        """Returns the number of removed keys."""
        return run(self._core.delete([self._name(key, version) for key in keys]))

    @_if_ignored(lambda: None)
    def clear(self) -> None:
        """Removes the keys of all backends with this `name`, and no others."""
        self._cache.clear()

    @_if_ignored(lambda: None)
    def invalidate_tag(self, *tags: str | bytes) -> None:
        """Like `delete`, for the values with one of these tags in all caches of the database."""
        self._cache.invalidate_tag(*tags)

    def stats(self) -> Stats:
        return self._cache.stats()

    # The extensions of django-redis.

    @property
    def _client(self) -> redis.Redis:
        """django-rq uses this if django-redis is not installed."""
        return self.client.get_client()

    def lock(
        self,
        key: Any,
        version: int | None = None,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        *,
        thread_local: bool = True,
    ) -> Lock:
        name = self._name(key, version)
        execute, add = functools.partial(self._write, name), functools.partial(self._add, name)
        return Lock(
            name,
            execute,
            add,
            self._invalidate_later,
            self._codec,
            timeout,
            sleep,
            blocking,
            blocking_timeout,
            thread_local,
        )

    def ttl(self, key: Any, version: int | None = None) -> int | None:
        """Returns seconds: 0 for a missing key, and None for one that never expires."""
        lives_ms = self.pttl(key, version)
        return lives_ms and (lives_ms + 500) // 1000

    @_if_ignored(int)
    def pttl(self, key: Any, version: int | None = None) -> int | None:
        return self._lives_ms(self._name(key, version))

    def expire(self, key: Any, timeout: Any, version: int | None = None) -> bool:
        return self.touch(key, timeout.total_seconds() if isinstance(timeout, timedelta) else timeout, version)

    def pexpire(self, key: Any, timeout: int | timedelta, version: int | None = None) -> bool:
        return self.expire(key, timeout if isinstance(timeout, timedelta) else timeout / 1000, version)

    def expire_at(self, key: Any, when: int | datetime, version: int | None = None) -> bool:
        return self.touch(key, (when.timestamp() if isinstance(when, datetime) else when) - time.time(), version)

    @_if_ignored(bool)
    def persist(self, key: Any, version: int | None = None) -> bool:
        """Returns true if the key had a deadline."""
        name = self._name(key, version)
        return bool(self._lives_ms(name) and self._write(name, (b"PERSIST", name)))

    def keys(self, search: str, version: int | None = None) -> list[str]:
        return list(dict.fromkeys(self.iter_keys(search, version=version)))

    def iter_keys(self, search: str, itersize: int | None = None, *, version: int | None = None) -> Iterator[str]:
        """It may repeat a key. `itersize` has no effect."""
        pattern, start = self._pattern(search, version, None), self.make_key("", version)
        cursor: bytes | None = b"0"
        try:
            while cursor:
                cursor, names = run(self._core.cluster.scan(pattern, cursor))
                for name in run(self._core.cluster.with_values(names)):
                    key = name.removeprefix(self._cache._prefix).decode("utf-8", "surrogatepass")
                    yield self._reverse_key(key) if self._reverse_key else key.removeprefix(start)
        except Error as error:
            self._raise_unless_ignored(error)

    @_if_ignored(int)
    def delete_pattern(
        self, pattern: str, version: int | None = None, prefix: str | None = None, *, itersize: int | None = None
    ) -> int:
        """Returns the number of removed keys. `prefix` replaces `KEY_PREFIX`; `itersize` has no effect."""
        return run(self._core.delete_matching(self._pattern(pattern, version, prefix)))

    # The base class composes the following from calls for single keys, which are neither atomic nor one load.

    async def aget_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return await sync_to_async(self.get_many)(keys, version)

    async def aget_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, tags: Tags = ()
    ) -> Any:
        return await sync_to_async(self.get_or_set)(key, default, timeout, version, **_given(tags=tags))

    async def aadd(
        self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, tags: Tags = ()
    ) -> bool:
        return await sync_to_async(self.add)(key, value, timeout, version, **_given(tags=tags))

    async def aincr(self, key: Any, delta: int = 1, version: int | None = None, **options: bool) -> int:
        return await sync_to_async(self.incr)(key, delta, version, **options)

    # The following may remove or replace a value, so a cancellation must not leave the old one.

    async def aset(
        self,
        key: Any,
        value: Any,
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        nx: bool = False,
        xx: bool = False,
        tags: Tags = (),
    ) -> Any:
        change = functools.partial(self.set, key, value, timeout, version, **_given(nx=nx, xx=xx, tags=tags))
        # With `nx`, the present value belongs to another caller.
        return await self._change(change, self._removals([] if nx else [key], version))

    async def aset_many(
        self, data: dict[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None, *, tags: Tags = ()
    ) -> list[Any]:
        change = functools.partial(self.set_many, data, timeout, version, **_given(tags=tags))
        return await self._change(change, self._removals(data, version))

    async def atouch(self, key: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        removed = [key] if self._lifetime(timeout) is None else []
        return await self._change(lambda: self.touch(key, timeout, version), self._removals(removed, version))

    async def aincr_version(self, key: Any, delta: int = 1, version: int | None = None, *, tags: Tags = ()) -> int:
        old = self.version if version is None else version
        removals = self._removals([key], old, old + delta)
        return await self._change(lambda: self.incr_version(key, delta, version, **_given(tags=tags)), removals)

    async def adelete(self, key: Any, version: int | None = None) -> bool:
        return await self._change(lambda: self.delete(key, version), self._removals([key], version))

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> Any:
        # An iterator may query the database, which Django forbids in an event loop.
        return await self._change(lambda: self.delete_many(keys, version), self._removals(keys, version))

    async def aclear(self) -> None:
        await self._change(self.clear, [(b"HOARD.INVALIDATE", b"PREFIX", self._cache._prefix)])

    async def ainvalidate_tag(self, *tags: str | bytes) -> None:
        removals = [(b"HOARD.INVALIDATE", b"TAG", tag) for tag in encode_tags(tags)]
        await self._change(lambda: self.invalidate_tag(*tags), removals)

    async def _change(self, change: Callable[[], T], removals: Iterable[Command]) -> T:
        """Like `sync_to_async`. After a cancellation, the removals replace a change that has not begun, or fails."""
        started, task = threading.Lock(), Future[None]()

        def remove(_: object = None) -> None:
            self._invalidate_later(list(removals))

        def attempt() -> Any:
            restore = caller.set(task)
            try:
                return change() if started.acquire(blocking=False) else None
            except Unavailable:
                task.add_done_callback(remove)
                raise
            finally:
                caller.reset(restore)

        try:
            return cast(T, await sync_to_async(attempt)())
        except asyncio.CancelledError:
            if started.acquire(blocking=False):
                remove()
            task.cancel()
            raise

    def _removals(self, keys: Iterable[Any], *versions: int | None) -> Iterator[Command]:
        for key in keys:
            yield from ((b"DEL", self._name(key, version)) for version in versions)

    def _invalidate_later(self, commands: Sequence[Command]) -> None:
        self._core.cluster.invalidate_later(commands)

    @property
    def _core(self) -> Core:
        return self._cache._core()

    def _name(self, key: Any, version: int | None) -> bytes:
        return self._cache._prefix + encode_key(self.make_and_validate_key(key, version=version))

    def _pattern(self, pattern: str, version: int | None, prefix: str | None) -> bytes:
        number: Any = self.version if version is None else version
        number = number if isinstance(number, int) else escape(str(number))
        key = self.key_func(pattern, escape(self.key_prefix if prefix is None else prefix), number)
        return encode_key(f"{escape(self._cache._settings.name)}:{key}")

    def _raise_unless_ignored(self, error: Error) -> None:
        """Wrong settings and rules are no outage: they would hide each lost invalidation forever."""
        is_outage = isinstance(error, Unavailable | Refused) and not isinstance(error, PermissionDenied)
        if not (self._ignores_errors and is_outage):
            raise error
        if isinstance(error, Refused):
            self._core.process.warn_once("ignored", f"an error is ignored: {error}")

    @_if_ignored(dict)
    def _fetch(self, names: list[bytes]) -> dict[bytes, Any]:
        return run(self._core.get(names, self._codec))

    def _peek(self, name: bytes) -> Reply:
        return run(self._core.cluster.peek([name]))[0]

    def _lives_ms(self, name: bytes) -> int | None:
        reply = self._peek(name)
        lives_ms: int = reply[3] if reply[0] in (b"value", b"stale") else 0
        return None if lives_ms < 0 else lives_ms

    def _lifetime(self, timeout: Any, tags: Tags = ()) -> Lifetime | None:
        """Returns None if a value would expire at once."""
        seconds = self.default_timeout if timeout is DEFAULT_TIMEOUT else timeout
        return None if seconds is not None and seconds <= 0 else self._cache._settings.lifetime(seconds, ..., tags)

    def _write(self, name: bytes, *commands: Command) -> Reply:
        """Returns the last reply."""
        return run(self._core.cluster.update(name, commands))[-1]
