"""The cache for programs with asyncio."""

import asyncio
import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from typing import Any, ParamSpec, Self, TypeAlias, TypeVar, Unpack, cast, overload

from ._arguments import KeyChanged
from ._base import BaseCache, Batch, Decoration, FunctionTags, K, V, decorate_now_or_later, load_one
from ._codec import Codec, CodecName, CustomCodec, ordered
from ._functions import CachedFunction, Order
from ._keys import Key, encode_key
from ._loading.core import Core
from ._loading.refresh import Refresh
from ._loading.verify import chance
from ._runtime.tasks import Tasks, run
from ._settings import Options, Seconds, Tags, Ttl, encode_tags

P = ParamSpec("P")
R = TypeVar("R")

Async: TypeAlias = Coroutine[Any, Any, R]


class AsyncCache(BaseCache[V]):
    """Like `Cache`, which documents the methods. Loaders are async.

    A loader runs in the task of its caller, unless `background_load` is set. If that task is cancelled, a waiting
    caller loads instead. With `background_load`, the loader continues for up to `lease` plus five times `timeout`.

    A write or an invalidation that is cancelled continues in the background. Each event loop has its own connection
    and near cache.
    """

    @overload
    def __init__(self, urls: str | Sequence[str], name: str, *, type: type[V], **options: Unpack[Options]) -> None: ...

    @overload
    def __init__(
        self: "AsyncCache[Any]", urls: str | Sequence[str], name: str, *, type: Any = None, **options: Unpack[Options]
    ) -> None: ...

    def __init__(self, urls: str | Sequence[str], name: str, *, type: Any = None, **options: Unpack[Options]) -> None:
        super().__init__(urls, name, type, options)

    def _attach(self) -> None:
        self._last: tuple[asyncio.AbstractEventLoop, Core] | None = None

    async def get(self, key: Key) -> V | None:
        name = self._prefix + encode_key(key)
        value: V | None = self._get_near(name, self._codec)
        return (await self._core().get([name], self._codec)).get(name) if value is ... else value

    async def exists(self, key: Key) -> bool:
        return await self.get(key) is not None

    async def get_many(self, keys: Iterable[K]) -> dict[K, V]:
        batch, core = Batch(self, keys), self._core()
        values = core.get_near_many(batch.names, self._codec)
        if missing := [name for name in batch.names if name not in values]:
            values |= await core.get(missing, self._codec)
        return batch.by_key(values)

    async def get_or_load(
        self, key: Key, loader: Callable[[], Awaitable[R]], *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()
    ) -> R:
        name = self._prefix + encode_key(key)
        value: R = self._get_near(name, self._codec)
        if value is ...:
            lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
            value = (await self._run(self._core().get_or_load([name], load_one(loader), self._codec, lifetime)))[name]
        elif self._verify and chance() < self._verify:
            self._core().verify_near([name], load_one(loader), self._codec)
        return value

    async def get_or_load_refreshed(
        self, key: Key, refresh: Refresh, loader: Callable[[], Awaitable[R]], *, ttl: Ttl = ..., tags: Tags = ()
    ) -> R:
        name, core = self._prefix + encode_key(key), self._core()
        value: R = self._get_near_within(core, name, refresh)
        if value is ...:
            lifetime = self._settings.refreshed_lifetime(refresh.every, ttl, tags)
            value = (await self._run(core.get_or_load([name], load_one(loader), self._codec, lifetime)))[name]
        elif self._verify and chance() < self._verify:
            core.verify_near([name], load_one(loader), self._codec)
        return value

    async def get_or_load_many(
        self,
        keys: Iterable[K],
        loader: Callable[[list[K]], Awaitable[Mapping[K, V | None]]],
        *,
        ttl: Ttl = ...,
        soft_ttl: Ttl = ...,
        tags: Tags = (),
    ) -> dict[K, V]:
        batch, core = Batch(self, keys), self._core()
        load = batch.loader(loader)
        lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
        values = core.get_near_many(batch.names, self._codec)
        if self._verify and chance() < self._verify:
            core.verify_near(values, load, self._codec)
        if missing := [name for name in batch.names if name not in values]:
            values |= await self._run(core.get_or_load(missing, load, self._codec, lifetime))
        return batch.by_key(values)

    async def set(self, key: Key, value: V | None, *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()) -> None:
        """If its task is cancelled, it continues, and is never repeated. Until it is confirmed, its key is a miss in
        this process. It undoes no later change of this process, but may remove the value of a later `set` through
        another cache object. Its key is removed if it fails, or its event loop stops."""
        await self.set_many({key: value}, ttl=ttl, soft_ttl=soft_ttl, tags=tags)

    async def set_many(
        self, values: Mapping[K, V | None], *, ttl: Ttl = ..., soft_ttl: Ttl = ..., tags: Tags = ()
    ) -> None:
        lifetime = self._settings.lifetime(ttl, soft_ttl, tags)
        await self._core().store(self._encode_all(values), lifetime)

    async def delete(self, key: Key) -> bool:
        return await self.delete_many([key]) > 0

    async def delete_many(self, keys: Iterable[Key]) -> int:
        return await self._core().delete(list(Batch(self, keys).names))

    async def invalidate_tag(self, *tags: str | bytes) -> None:
        await self._core().invalidate_tags(encode_tags(tags))

    async def clear(self) -> None:
        await self._core().clear()

    @overload
    def cached(self, function: Callable[P, Awaitable[R]], /) -> CachedFunction[P, Async[R], Async[bool]]: ...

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
    ) -> Callable[[Callable[P, Awaitable[R]]], CachedFunction[P, Async[R], Async[bool]]]: ...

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
        def decorate(function: Callable[P, Awaitable[R]]) -> CachedFunction[P, Async[R], Async[bool]]:
            if not any(map(inspect.iscoroutinefunction, (function, inspect.unwrap(function)))):
                raise TypeError(f"{function!r} is not async; use Cache")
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
            async def call(*args: Any, **kwargs: Any) -> Any:
                order: Order = []
                name, codec = name_of(args, kwargs, order), decoration.codec or decoration.create_codec()
                if codec is None:
                    return await function(*args, **kwargs)
                if order and any(order):
                    codec = ordered(codec, *order)
                if is_refreshed:
                    decoration.keep_refreshing(self._core(), name, codec, args, kwargs)
                value = self._get_near(name, codec)
                if value is ...:
                    load, lifetime = decoration.loader(args, kwargs), decoration.lifetime(args, kwargs)
                    work = self._core().get_or_load([name], load, codec, lifetime, is_apart=is_refreshed)
                    try:
                        return (await self._run(work))[name]
                    except KeyChanged:
                        return await function(*args, **kwargs)
                if self._verify and chance() < self._verify:
                    self._core().verify_near([name], decoration.loader(args, kwargs), codec)
                return value

            return cast("CachedFunction[P, Async[R], Async[bool]]", decoration.complete(call, self._delete))

        return decorate_now_or_later(decorate, function)

    async def aclose(self) -> None:
        """Like `Cache.close`, for the running event loop. Waits for cancelled writes."""
        self._last = None
        if core := self._state().cores.pop(asyncio.get_running_loop(), None):
            await core.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _get_near(self, name: bytes, codec: Codec) -> Any:
        last = self._last
        return (last[1] if last and last[0] is asyncio.get_running_loop() else self._core()).get_near(name, codec)

    def _core(self) -> Core:
        cores, loop = self._state().cores, asyncio.get_running_loop()
        core = cores.get(loop)
        if core is None:
            for other in list(cores):
                if other.is_closed():
                    cores.pop(other, None)
            core = self._add_core(Tasks())
        self._last = loop, core
        return core

    def _run(self, work: Async[R]) -> Awaitable[R]:
        if not self._settings.background_load:
            return run(work)
        core = self._core()
        return cast(Tasks, core.runtime).shield_load(work, core.grace_seconds)

    async def _delete(self, names: list[bytes]) -> bool:
        return await self._core().delete(names) > 0
