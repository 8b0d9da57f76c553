"""Uses all that the Python package 0.1.3 added to its interface. It must keep running, and passing `mypy --strict`.

python program_0_1_3.py redis://127.0.0.1:6379/1 URL_WITHOUT_A_SERVER
"""

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from typing import assert_type

from pydantic import BaseModel
from redis.exceptions import LockError, LockNotOwnedError
from scatterhoard import AsyncCache, Cache, CustomCodec, NotDone, Options
from scatterhoard.django import ScatterhoardCache


class FractionCodec:
    def encode(self, value: Fraction) -> bytes:
        return str(value).encode()

    def decode(self, data: bytes) -> Fraction:
        return Fraction(data.decode())


class User(BaseModel):
    name: str


URL, CLOSED = sys.argv[1:]
CODEC: CustomCodec = FractionCodec()
PATIENT: Options = {"timeout": 60, "lease": 60}
OPTIONS: Options = {"codec": CODEC, "background_reload": True, "soft_ttl": 200, "timeout": 60, "lease": 60}
THIRD = Fraction(1, 3)


def raises(kind: type[Exception], call: Callable[[], object]) -> bool:
    try:
        call()
    except kind:
        return True
    return False


def with_threads(url: str) -> None:
    with Cache(url, "threads", type=Fraction, **OPTIONS) as cache:

        @cache.cached(codec="json")
        def renamed(user: User) -> User:
            return User(name=user.name.upper())

        @dataclass
        class Shop:
            id: int

            @cache.cached(codec=CODEC)
            def share(self, count: int) -> Fraction:
                return Fraction(self.id, count)

        cache.set(1, THIRD)
        assert assert_type(cache.get(1), Fraction | None) == CODEC.decode(CODEC.encode(THIRD))
        assert assert_type(renamed(User(name="a")), User) == User(name="A") and renamed.invalidate(User(name="a"))
        share = Shop(1).share
        assert assert_type(share(3), Fraction) == THIRD and not Shop(2).share.invalidate(3)
        assert assert_type(share.invalidate(3), bool) and share(3) and share.invalidate(count=3)
        assert share.__name__ == "share" and share.__qualname__.endswith("Shop.share")


def reloads_in_caller(url: str, options: Options) -> bool:
    threads = []

    def load() -> int:
        threads.append(threading.current_thread())
        return 2

    with Cache(url, "reloads", **PATIENT | options) as cache:
        cache.set(1, 1, soft_ttl=0.001)
        deadline = time.monotonic() + 60
        while cache.get_or_load(1, load) == 1:
            assert time.monotonic() < deadline
    return threads == [threading.current_thread()]


async def with_asyncio(url: str) -> None:
    async with AsyncCache(url, "tasks", type=Fraction, **OPTIONS) as cache:

        @cache.cached(codec="pickle")
        async def user() -> User:
            return User(name="a")

        class Shop:
            @cache.cached(key=lambda self, count: count, codec=None)
            async def share(self, count: int) -> Fraction:
                return Fraction(1, count)

        assert await user() == User(name="a") and await user.invalidate()
        assert assert_type(await Shop().share(3), Fraction) == THIRD
        assert assert_type(await Shop().share.invalidate(3), bool)


def with_memory() -> None:
    urls = ["memory://", "memory:///1", "memory://my-test.a_1", "memory://my-test.a_1/1"]
    for url in urls:
        Cache(url, "stores", **PATIENT).set(1, url)
    assert [Cache(url, "stores", **PATIENT).get(1) for url in urls] == urls


def with_deadlines(url: str) -> None:
    cache = ScatterhoardCache(url, {"OPTIONS": OPTIONS})

    def hours() -> int:
        seconds = assert_type(cache.ttl(key="a", version=2), int | None)
        milliseconds = assert_type(cache.pttl(key="a", version=2), int | None)
        assert seconds and milliseconds and round(seconds / 3600) == round(milliseconds / 3_600_000)
        return round(seconds / 3600)

    cache.set("a", THIRD, version=2)
    assert assert_type(cache.expire(key="a", timeout=3600, version=2), bool) and hours() == 1
    assert cache.expire("a", timedelta(hours=2), 2) and hours() == 2
    assert assert_type(cache.pexpire(key="a", timeout=3_600_000, version=2), bool) and hours() == 1
    assert cache.pexpire("a", timedelta(hours=2), 2) and hours() == 2
    assert assert_type(cache.expire_at(key="a", when=int(time.time()) + 3600, version=2), bool) and hours() == 1
    assert cache.expire_at("a", datetime.now(UTC) + timedelta(hours=2), 2) and hours() == 2
    assert assert_type(cache.persist(key="a", version=2), bool) and not cache.persist("a", 2)
    assert (cache.ttl("a", 2), cache.pttl("a", 2), cache.ttl("a"), cache.pttl("a")) == (None, None, 0, 0)
    assert not any([cache.expire("a", 1), cache.pexpire("a", 1), cache.expire_at("a", 1), cache.persist("a")])


def reverse_key(key: str) -> str:
    return key.upper()


def with_patterns(url: str) -> None:
    settings = {"KEY_PREFIX": "site", "OPTIONS": PATIENT}
    cache = ScatterhoardCache(url, settings)
    cache.set_many({"a1": 1, "b1": 1, "b2": 1}, version=2)
    assert assert_type(cache.keys(search="a*", version=2), list[str]) == ["a1"]
    assert set(assert_type(cache.iter_keys(search="?1", itersize=10, version=2), Iterator[str])) == {"a1", "b1"}
    assert cache.keys("*") == list(cache.iter_keys("*")) == list(cache.iter_keys("*", 10)) == []
    for reverse in reverse_key, f"{__name__}.reverse_key":
        assert ScatterhoardCache(url, settings | {"REVERSE_KEY_FUNCTION": reverse}).keys("a*", 2) == ["SITE:2:A1"]
    assert cache.delete_pattern("*") == cache.delete_pattern("*", 2, "other") == 0
    assert assert_type(cache.delete_pattern(pattern="b*", version=2, prefix="site", itersize=10), int) == 2


def with_locks(url: str) -> None:
    cache = ScatterhoardCache(url, {"OPTIONS": PATIENT})
    lock = cache.lock(
        key="l", version=2, timeout=600, sleep=0.01, blocking=True, blocking_timeout=1, thread_local=False
    )
    other = cache.lock("l", 2, 600, 0.01, False, None)
    assert (lock.name, lock.timeout, lock.sleep) == (b"django::2:l", 600, 0.01)
    assert (lock.blocking, lock.blocking_timeout, lock.thread_local) == (True, 1, False)
    assert assert_type(lock.acquire(sleep=0.01, blocking=False, blocking_timeout=None, token="a"), bool)
    assert assert_type(lock.owned(), bool) and lock.local.token and assert_type(other.locked(), bool)
    assert not (other.acquire() or other.acquire(0.01, True, 0.02, b"b") or other.owned())
    assert raises(LockError, other.release) and raises(LockError, other.__enter__)
    assert assert_type(lock.extend(additional_time=600, replace_ttl=True), bool) and lock.extend(600, True)
    assert lock.extend(600) and (cache.ttl("l", 2) or 0) > 600
    assert assert_type(lock.reacquire(), bool) and (cache.ttl("l", 2) or 0) <= 600
    lock.release()
    assert other.acquire() and cache.delete("l", 2) and raises(LockNotOwnedError, other.release)
    with cache.lock("l") as held:
        assert held.owned() and cache.ttl("l") is None
    assert not held.locked()


def with_ignored_errors() -> None:
    cache = ScatterhoardCache(CLOSED, {"OPTIONS": {"IGNORE_EXCEPTIONS": True, "timeout": 0.01}})
    assert (cache.get("a", 1), cache.get_many(["a"]), cache.keys("*"), cache.ttl("a")) == (1, {}, [], 0)
    assert raises(NotDone, cache.lock("l").acquire)
    assert not any([cache.add("a", 1), cache.incr("a"), cache.touch("a"), cache.persist("a"), cache.delete("a")])
    assert cache.set_many({"a": 1}) == ["a"] and cache.delete_pattern("a*") == 0
    cache.delete_many(["a"])
    cache.clear()


for location in URL, "memory://":
    with_threads(location)
    assert reloads_in_caller(location, {}) and not reloads_in_caller(location, {"background_reload": True})
    asyncio.run(with_asyncio(location))
    with_deadlines(location)
    with_patterns(location)
    with_locks(location)
with_memory()
with_ignored_errors()
