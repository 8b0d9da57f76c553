"""Uses the whole public interface of the Python package 0.1.2. It must keep running, and passing `mypy --strict`.

python program.py redis://127.0.0.1:6379/1 URL_WITHOUT_A_SERVER
"""

import asyncio
import inspect
import pickle
import sys
from collections.abc import Callable
from dataclasses import astuple, dataclass
from datetime import timedelta
from typing import Any, assert_type
from uuid import UUID

from scatterhoard import (
    AsyncCache,
    Cache,
    CachedFunction,
    Error,
    InDoubt,
    Key,
    NotDone,
    Options,
    Overloaded,
    PermissionDenied,
    Refused,
    Stats,
    Unavailable,
    WrongServer,
    errors,
)
from scatterhoard.django import ScatterhoardCache

URL, CLOSED = sys.argv[1:]
OPTIONS: Options = {
    "ttl": timedelta(minutes=10),
    "soft_ttl": None,
    "not_found_ttl": 60,
    "jitter": 0.1,
    "near_bytes": 1 << 20,
    "max_staleness": 0.2,
    "codec": "json",
    "lease": 60,
    "timeout": 60,
    "degraded_loads_max": 16,
    "pending_invalidations_max": 100,
}
KEYS: list[Key] = [1, "a", b"b", UUID(int=1), (1, ("a", 2))]


@dataclass
class User:
    name: str


ADA = User("Ada")
untyped = Cache(urls=[URL, f"{URL}?client_name=program"], name="untyped", timeout=60)


@untyped.cached
def user(id: int, *, language: str = "en") -> User:
    """Text."""
    return User(f"{id}{language}")


class Shop:
    stock = 1

    @untyped.cached(
        ttl=None, soft_ttl=500, tags=lambda self, id: [f"t{id}"], key=lambda self, id: id, name="n", type=int
    )
    def count(self, id: int = 0) -> int:
        return self.stock


def raises(kind: type[Exception], call: Callable[[], object]) -> bool:
    try:
        call()
    except kind:
        return True
    return False


def with_threads() -> None:
    with Cache(URL, "threads", type=User, **OPTIONS) as cache:
        assert_type(cache, Cache[User])
        cache.set(key=1, value=ADA, ttl=600, soft_ttl=timedelta(seconds=500), tags=["a", b"b"])
        assert assert_type(cache.get(key=1), User | None) == ADA
        cache.invalidate_tag("other", b"b")
        assert not assert_type(cache.delete(key=1), bool)
        cache.set_many(values=dict.fromkeys(KEYS, ADA), ttl=None, soft_ttl=..., tags=())
        assert assert_type(cache.get_many(keys=[1, 2]), dict[int, User]) == {1: ADA}
        assert assert_type(cache.delete_many(keys=KEYS), int) == 5
        assert assert_type(cache.get_or_load(key=1, loader=lambda: ADA, ttl=600, soft_ttl=None, tags=[]), User) == ADA
        many = cache.get_or_load_many(keys=[1, 2, 3], loader=lambda _: {2: ADA}, ttl=600, soft_ttl=None, tags=[])
        assert assert_type(many, dict[int, User]) == {1: ADA, 2: ADA}
        cache.set(1, None)
        cache.clear()
        it = assert_type(cache.stats(), Stats)
    counts = it.near_hits, it.cluster_hits, it.misses, it.loads, it.load_failures, it.degraded_loads, it.evictions
    assert astuple(it) == (*counts, it.near_count, it.near_bytes, it.pending_invalidations) and it.loads == 2
    assert cache.get(2) is None
    cache.close()
    untyped.set(1, (1, 2))
    assert assert_type(untyped.get(1), Any | None) == [1, 2]


def with_functions() -> None:
    function: CachedFunction[..., User, bool] = user
    assert assert_type(user(1), User) == function(id=1, language="en") == User("1en")
    assert assert_type(user.invalidate(1), bool)
    assert (user.__name__, user.__doc__, pickle.loads(pickle.dumps(user))) == ("user", "Text.", user)
    shop = Shop()
    method: Callable[[int], int] = shop.count
    assert assert_type(shop.count(1), int) == Shop.count(shop, 1) == method(1)
    assert assert_type(Shop.count.invalidate(shop, 1), bool)
    unchecked: Any = shop.count
    for first in shop, Shop(), None:
        assert shop.count(1) and unchecked.invalidate(first, 1)
        assert shop.count() and unchecked.invalidate(first)
    assert method == shop.count and list(inspect.signature(method).parameters) == ["id"]
    assert pickle.loads(pickle.dumps(method))(1) == 1 and inspect.ismethod(method)


async def with_asyncio() -> None:
    async with AsyncCache(URL, "tasks", type=User, **OPTIONS) as cache:

        @cache.cached
        async def bare() -> User:
            return ADA

        @cache.cached(ttl=600, soft_ttl=None, tags=["a"], key=lambda ids: ids, name="n", type=dict[int, User])
        async def users(ids: list[int]) -> dict[int, User]:
            return dict.fromkeys(ids, ADA)

        await cache.set(key=1, value=ADA, ttl=600, soft_ttl=500, tags=["a"])
        await cache.set_many(values={2: ADA}, ttl=600, soft_ttl=500, tags=["a"])
        assert assert_type(await cache.get(key=1), User | None) == ADA
        assert (await cache.delete(key=1), await cache.delete_many(keys=[1, 2])) == (True, 1)
        assert assert_type(await cache.get_or_load(key=1, loader=bare, ttl=600, soft_ttl=500, tags=[]), User) == ADA
        assert await cache.get_or_load_many(keys=[2], loader=users, ttl=600, soft_ttl=500, tags=["a"]) == {2: ADA}
        assert assert_type(await bare.invalidate(), bool)
        await cache.invalidate_tag("a")
        assert assert_type(await cache.get_many(keys=[1, 2]), dict[int, User]) == {1: ADA}
        await cache.clear()
        assert cache.stats().loads == 4 and inspect.iscoroutinefunction(bare)
    await cache.aclose()


def with_django() -> None:
    options = {name: value for name, value in OPTIONS.items() if name != "ttl"} | {"name": "site", "codec": "pickle"}
    cache = ScatterhoardCache(f"{URL},{URL}", {"TIMEOUT": 600, "OPTIONS": options | {"MAX_ENTRIES": 9}})
    cache.set(key="a", value=ADA, timeout=None, version=2)
    assert cache.get(key="a", default=0, version=2) == cache.get_or_set("b", lambda: ADA, 600, 1) == ADA
    assert cache.set_many(data={"c": None}) == [] and cache.get_many(keys=["c", "d"]) == {"c": None}
    assert assert_type(cache.add("n", 1), bool) and cache.touch("n", 600) and cache.has_key("n")
    assert (assert_type(cache.incr("n", delta=3), int), cache.decr("n"), cache.incr_version("n")) == (4, 3, 2)
    assert cache.delete("n", version=2) and raises(ValueError, lambda: cache.incr("n"))
    cache.delete_many(["b"])

    async def use() -> None:
        await cache.aset_many({"n": 1})
        assert (await cache.aincr("n"), await cache.aget_or_set("b", 5), await cache.aget("b")) == (2, 5, 5)
        await cache.adelete_many(["b"])
        assert await cache.aget_many(["n", "b"]) == {"n": 2}

    asyncio.run(use())
    cache.clear()
    cache.close()
    assert cache.stats().loads == 2


def with_errors() -> None:
    assert all(issubclass(it, Error) for it in (Unavailable, Refused, WrongServer, Overloaded))
    assert issubclass(PermissionDenied, Refused) and issubclass(InDoubt, Unavailable) and errors.Error is Error
    cache = Cache(CLOSED, "closed", timeout=0.01)
    assert cache.get_or_load(1, lambda: 1) == 1
    assert raises(NotDone, lambda: cache.get(1)) and raises(Unavailable, lambda: cache.delete(1))
    assert raises(InDoubt, cache.close)
    assert raises(TypeError, lambda: untyped.set(1, ADA)) and raises(ValueError, lambda: Cache(URL, "a:b"))


with_threads()
with_functions()
asyncio.run(with_asyncio())
with_django()
with_errors()
