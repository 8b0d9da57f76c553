"""The cache for programs with threads."""

import contextlib
import functools
import inspect
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, ParamSpec, Self, TypeVar, Unpack, cast, overload

from ._base import BaseCache, Batch, Decoration, FunctionTags, K, V, decorate_now_or_later, load_one
from ._codec import CodecName, CustomCodec
from ._functions import CachedFunction
from ._keys import Key, encode_key
from ._loading import Core
from ._near import Bypass
from ._settings import Options, Tags, Ttl, encode_tags
from ._threads import Threads, depth, run

P = ParamSpec("P")
R = TypeVar("R")


class Cache(BaseCache[V]):
    """A cache in a Scatterhoard cluster, with an optional near cache in this process.

    A read that starts after a write was acknowledged never returns an older value. Only the near cache of another
    `Cache` object may lag, by at most `max_staleness`. Each read returns a new object. None means "no value".

    `urls` are any-key ports, of which a random one is used. `name` is the prefix of the keys. `type` is that of the
    values, such as a dataclass. The cache connects at its first use, and may be used by all threads and after `fork`.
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
        with a warning in the log.
        """
        name = self._prefix + encode_key(key)
        value: R = self._last_core.get_near(name, self._codec)
        if value is ...:
            lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
            value = (run(self._core().get_or_load([name], load_one(loader), self._codec, lifetime)))[name]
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
        reaches only the callers that have asked for all those keys."""
        batch, core = Batch(self, keys), self._core()
        load = batch.loader(loader)
        lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
        values = core.get_near_many(batch.names, self._codec)
        values |= run(
            core.get_or_load([name for name in batch.names if name not in values], load, self._codec, lifetime)
        )
        return batch.by_key(values)

    def set(self, key: Key, value: V | None, *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()) -> None:
        """Stores a value. After a change of the source use `delete`: two writers could reach the source and the
        cache in different orders. Raises `NotDone` or `InDoubt` if the cluster is unavailable. If the value
        cannot be stored, the old one is removed."""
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
        tags: FunctionTags = (),
        key: Callable[..., object] | None = None,
        name: str | None = None,
        type: Any = None,
        codec: CodecName | CustomCodec | None = None,
    ) -> Any:
        """Decorates a function with `get_or_load`.

        `key` and `tags` may be functions of the same arguments; the result of `key` replaces the arguments in the key.
        `name` replaces the module and name of the function there. `type` replaces its return annotation, and
        `codec` that of the cache.
        """

        def decorate(function: Callable[P, R]) -> CachedFunction[P, R, bool]:
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"{function!r} is async; use AsyncCache")
            decoration = Decoration(
                self, function, name=name, key=key, value_type=type, codec=codec, ttl=ttl, soft_ttl=soft_ttl, tags=tags
            )
            name_of = decoration.keys.name

            @functools.wraps(function)
            def call(*args: Any, **kwargs: Any) -> Any:
                name, codec = name_of(args, kwargs), decoration.codec or decoration.create_codec()
                if codec is None:
                    return function(*args, **kwargs)
                value = self._last_core.get_near(name, codec)
                if value is ...:
                    load, lifetime = decoration.loader(args, kwargs), decoration.lifetime(args, kwargs)
                    return (run(self._core().get_or_load([name], load, codec, lifetime)))[name]
                return value

            return cast("CachedFunction[P, R, bool]", decoration.complete(call, self._delete))

        return decorate_now_or_later(decorate, function)

    def close(self) -> None:
        """Closes the connection, unless other caches use it; a later call opens another. Raises `InDoubt` if
        invalidations remain unconfirmed."""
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
