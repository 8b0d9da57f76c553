"""The cache for programs with threads."""

import contextlib
import functools
import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, ParamSpec, Self, TypeVar, Unpack, cast, overload

from ._arguments import KeyChanged
from ._base import BaseCache, Batch, Decoration, FunctionTags, K, V, decorate_now_or_later, load_one
from ._codec import CodecName, CustomCodec, ordered
from ._functions import CachedFunction, Order
from ._keys import Key, encode_key
from ._loading.core import Core
from ._loading.refresh import Refresh
from ._loading.verify import chance
from ._near import Bypass
from ._runtime.threads import Threads, depth, run
from ._settings import Options, Seconds, Tags, Ttl, encode_tags

P = ParamSpec("P")
R = TypeVar("R")


class Cache(BaseCache[V]):
    """A cache in a Scatterhoard cluster, with an optional near cache in this process.

    A read that starts after a write was acknowledged never returns an older value. Only the near cache of another
    `Cache` object may lag, by at most `max_staleness`. Each read returns a new object. None means "no value".

    `urls` are any-key ports, of which a random one is used. `name` is the prefix of the keys. `type` is that of the
    values, such as a dataclass. The cache connects at its first use, and may be used by all threads and after `fork`.

    The caches of a process (with asyncio, of an event loop) share a connection if their URLs, `timeout` and
    `prefer_leader` are equal, and all or none have a near cache. Copies of a cache in one process share their near
    cache and statistics.

    Values, with the codecs "msgpack" and "json":

    - All but plain data need their exact type. `Any`, `Self`, a base class or a union of dataclasses is not enough.
    - A value keeps its time zone, its enums, a `Counter` or `defaultdict`, and the fields that `__post_init__` or a
      validator has set; these still run at each read.
    - There is one conversion, also in the call that loads: fixed time zones of other libraries become a
      `datetime.timezone`.
    - A dataclass or model with `__post_init__` or validators is stored twice, so it is larger and slower to read. A
      read is a miss if a field has another type in the reading program, or if that code adds or drops nested objects
      of such classes. Other values are decoded as the type that the reading program declares.
    - A field that was removed from a class stays removed.
    - A `datetime` outside UTC is slower to read, which matters for thousands of rows. Convert these to UTC.
    - Import the module of an enum before you read it without its type. Otherwise you get its plain value, with a
      warning.
    - A value that cannot be restored is not cached: a time in a zone of dateutil, a `defaultdict` with a lambda, or a
      dataclass with an `InitVar`.
    """

    @overload
    def __init__(self, urls: str | Sequence[str], name: str, *, type: type[V], **options: Unpack[Options]) -> None: ...

    @overload
    def __init__(
        self: "Cache[Any]", urls: str | Sequence[str], name: str, *, type: Any = None, **options: Unpack[Options]
    ) -> None: ...

    def __init__(self, urls: str | Sequence[str], name: str, *, type: Any = None, **options: Unpack[Options]) -> None:
        super().__init__(urls, name, type, options)

    def _attach(self) -> None:
        self._core()

    def get(self, key: Key) -> V | None:
        """Returns the cached value, also after its soft deadline. Raises `NotDone` if the cluster is unavailable."""
        name = self._prefix + encode_key(key)
        value: V | None = self._last_core.get_near(name, self._codec)
        return run(self._core().get([name], self._codec)).get(name) if value is ... else value

    def exists(self, key: Key) -> bool:
        """Returns true if `get` returns a value."""
        return self.get(key) is not None

    def get_many(self, keys: Iterable[K]) -> dict[K, V]:
        """Returns the keys that have a value."""
        batch, core = Batch(self, keys), self._core()
        values = core.get_near_many(batch.names, self._codec)
        values |= run(core.get([name for name in batch.names if name not in values], self._codec))
        return batch.by_key(values)

    def get_or_load(
        self, key: Key, loader: Callable[[], R], *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()
    ) -> R:
        """Returns the cached value, or else the result of `loader()`, which it stores.

        Of all concurrent callers in all processes, one calls its loader. An exception reaches the callers in this
        process, and is not stored. None is stored for `not_found_ttl`. If the cluster is unavailable, the result is
        not stored, and `Overloaded` is raised if too many loaders are running. If a loader asks for its own key, the
        inner loader runs at once, and its result is not stored. A result that the codec cannot restore is returned,
        with a warning in the log. So is that of a key above 448 KiB; use a hash instead. A result is not stored either
        if its loader has queried a transaction of Django that has uncommitted writes.

        A `gevent.Timeout` or the exception of a signal handler reaches only its caller, and a waiting caller loads
        instead. A slow signal handler that has interrupted a call can delay or fail the calls of other threads.

        A result is still stored up to an hour after `lease` has ended, unless the key was written or invalidated. It
        is dropped if the Rust library loads the key meanwhile, or if the loader lets no other thread or greenlet run.
        A slow reload is stored only if the old value still exists, has the same tags, and was stored by this package.
        A slow load of a missing key stores a placeholder, which is a miss for caches, but blocks `SET NX`. If its
        process dies, it expires within `lease` plus 15 seconds.

        To end a possible deadlock, a waiting caller runs its own loader:

        - at once, if loaders in one process read each other's keys, or if `Cache` blocks the event loop in which
          `AsyncCache` loads;
        - after 2 seconds, if the loader of a batch waits for a load in another process;
        - after about 1.5 seconds, if a loader in this process waits for a pool, which its waiters may hold. At most
          four callers do, and the first result serves all. A pool is a queue, semaphore or condition of the standard
          library, as in SQLAlchemy, or an `asyncio.Lock`. A `threading.Lock` does not count, nor does a wait in
          another thread or in a `TaskGroup`;
        - after `lease` in any other case.
        """
        name = self._prefix + encode_key(key)
        value: R = self._last_core.get_near(name, self._codec)
        if value is ...:
            lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
            value = (run(self._core().get_or_load([name], load_one(loader), self._codec, lifetime)))[name]
        elif self._verify and chance() < self._verify:
            self._core().verify_near([name], load_one(loader), self._codec)
        return value

    def get_or_load_refreshed(
        self, key: Key, refresh: Refresh, loader: Callable[[], R], *, ttl: Ttl = ..., tags: Tags = ()
    ) -> R:
        """Like `get_or_load`, but the first read after each period reloads the key, in one process of the cluster.
        Without `ttl`, the time to live is at least two periods. For a value from `set`, the period begins at its first
        read by this method in this process.

        For reloads that no caller waits for, use `cached(refresh=...)`.
        """
        name, core = self._prefix + encode_key(key), self._core()
        value: R = self._get_near_within(core, name, refresh)
        if value is ...:
            lifetime = self._settings.refreshed_lifetime(refresh.every, ttl, tags)
            value = run(core.get_or_load([name], load_one(loader), self._codec, lifetime))[name]
        elif self._verify and chance() < self._verify:
            core.verify_near([name], load_one(loader), self._codec)
        return value

    def get_or_load_many(
        self,
        keys: Iterable[K],
        loader: Callable[[list[K]], Mapping[K, V | None]],
        *,
        ttl: Ttl = ...,
        soft_ttl: Ttl = ...,
        tags: Tags = (),
    ) -> dict[K, V]:
        """Like `get_or_load`. The loader gets the keys to load, and leaves out those without a value. Its exception
        reaches only the callers that have asked for all those keys; the others load again.

        If the loader also returns keys that were not requested, such as "alice" for "Alice", those that it leaves out
        are not cached. A loader that returns more rows on purpose can map the missing keys to None, or its cache can
        have `extra_rows=True`.
        """
        batch, core = Batch(self, keys), self._core()
        load = batch.loader(loader)
        lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
        values = core.get_near_many(batch.names, self._codec)
        if self._verify and chance() < self._verify:
            core.verify_near(values, load, self._codec)
        values |= run(
            core.get_or_load([name for name in batch.names if name not in values], load, self._codec, lifetime)
        )
        return batch.by_key(values)

    def set(self, key: Key, value: V | None, *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()) -> None:
        """Stores a value. After a change of the source use `delete`: two writers could reach the source and the
        cache in different orders. Raises `NotDone` or `InDoubt` if the cluster is unavailable. If the value
        cannot be stored, the old one is removed, as it is if a signal or `gevent.Timeout` interrupts the call. Raises
        `TypeError` if the value does not fit the codec or the type."""
        self.set_many({key: value}, ttl=ttl, soft_ttl=soft_ttl, tags=tags)

    def set_many(self, values: Mapping[K, V | None], *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()) -> None:
        """Like `set`. It is not atomic: after an error, some values may be stored."""
        run(self._core().store(self._encode_all(values), self._settings.lifetime(ttl, soft_ttl, tags)))

    def delete(self, key: Key) -> bool:
        """Removes a value; a load that has started cannot restore it. Returns true if there was one.

        If it raises `Unavailable`, the removal is retried in the background while this process runs.
        """
        return self.delete_many([key]) > 0

    def delete_many(self, keys: Iterable[Key]) -> int:
        """Like `delete`. Returns the number of removed values."""
        return run(self._core().delete(list(Batch(self, keys).names)))

    def invalidate_tag(self, *tags: str | bytes) -> None:
        """Like `delete`, for the values with one of these tags in all caches of the database."""
        run(self._core().invalidate_tags(encode_tags(tags)))

    def clear(self) -> None:
        """Like `delete`, for all values of this cache. The cluster examines every key of the database."""
        run(self._core().clear())

    @overload
    def cached(self, function: Callable[P, R], /) -> CachedFunction[P, R, bool]: ...

    @overload
    def cached(
        self,
        /,
        *,
        ttl: Ttl = ...,
        soft_ttl: Ttl = ...,
        refresh: Seconds | Refresh | None = None,
        tags: FunctionTags = (),
        key: Callable[..., object] | None = None,
        name: str | None = None,
        type: Any = None,
        codec: CodecName | CustomCodec | None = None,
    ) -> Callable[[Callable[P, R]], CachedFunction[P, R, bool]]: ...

    def cached(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        ttl: Ttl = ...,
        soft_ttl: Ttl = ...,
        refresh: Seconds | Refresh | None = None,
        tags: FunctionTags = (),
        key: Callable[..., object] | None = None,
        name: str | None = None,
        type: Any = None,
        codec: CodecName | CustomCodec | None = None,
    ) -> Any:
        """Decorates a function with `get_or_load`.

        `key` and `tags` may be functions of the same arguments; the result of `key` replaces the arguments in the key.
        `name` replaces the module and name of the function there. `type` replaces its return annotation, and
        `codec` that of the cache. Lambdas and bound methods need `name`, and so does each closure of a factory.

        The arguments in a key may be plain data, sets, dates, decimals, paths, UUIDs, enums, dataclasses and pydantic
        models. Subclasses of dates and UUIDs count as the standard types. Others raise `TypeError`, including `cls`,
        the `self` of an ordinary class, subclasses of dict, and dataclasses with an attribute that is neither a
        field nor a cached property. Dicts that differ only in their order share a key, but never a result.

        With `refresh`, one process of the cluster reloads each result once per period, as long as it is read. All
        loads run in another thread or task, also the first. They have the context variables of their call, which for
        a refresh is the first one, and deep copies of the arguments that form the key. A failed refresh is logged, and
        repeated in the next period. Without `ttl`, the time to live is at least two periods.

        For a method, `shop.price.invalidate("USD")` and `Shop.price.invalidate(shop, "USD")` are equal. Use the second
        form if another decorator wraps the method and the key depends on `self`: the first then raises `TypeError`.

        Any other loader in the background gets the original arguments with `key`, or after a cancellation. Do not
        change them after the call.
        """

        def decorate(function: Callable[P, R]) -> CachedFunction[P, R, bool]:
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"{function!r} is async; use AsyncCache")
            decoration = Decoration(
                self,
                function,
                name=name,
                key=key,
                value_type=type,
                codec=codec,
                ttl=ttl,
                soft_ttl=soft_ttl,
                tags=tags,
                refresh=refresh,
            )
            name_of, is_refreshed = decoration.keys.name, refresh is not None

            @functools.wraps(function)
            def call(*args: Any, **kwargs: Any) -> Any:
                order: Order = []
                name, codec = name_of(args, kwargs, order), decoration.codec or decoration.create_codec()
                if codec is None:
                    return function(*args, **kwargs)
                if order and any(order):
                    codec = ordered(codec, *order)
                if is_refreshed:
                    decoration.keep_refreshing(self._core(), name, codec, args, kwargs)
                value = self._last_core.get_near(name, codec)
                if value is ...:
                    load, lifetime = decoration.loader(args, kwargs), decoration.lifetime(args, kwargs)
                    work = self._core().get_or_load([name], load, codec, lifetime, is_apart=is_refreshed)
                    try:
                        return run(work)[name]
                    except KeyChanged:
                        return function(*args, **kwargs)
                if self._verify and chance() < self._verify:
                    self._core().verify_near([name], decoration.loader(args, kwargs), codec)
                return value

            return cast("CachedFunction[P, R, bool]", decoration.complete(call, self._delete))

        return decorate_now_or_later(decorate, function)

    def close(self) -> None:
        """Closes the connection, unless other caches use it; a later call opens another. Raises `InDoubt` if
        invalidations remain unconfirmed. It ends periodic refreshes, and first waits for the reloads in the background.
        """
        cores = self._state().cores
        with contextlib.ExitStack() as closing:
            # A signal handler leaves the core of the interrupted call open.
            for level in [it for it in list(cores) if it >= depth.get()]:
                if core := cores.pop(level, None):
                    closing.callback(run, core.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _core(self) -> Core:
        """Near hits skip this, and use `_last_core`: a proof that a child has inherited is valid until it expires."""
        cores = self._state().cores
        core = self._last_core = cores.get(0) or self._add_core(Threads())
        if level := depth.get():
            return cores.get(level) or self._add_core(Threads(level), Bypass(core.near))
        return core

    def _delete(self, names: list[bytes]) -> bool:
        return run(self._core().delete(names)) > 0
