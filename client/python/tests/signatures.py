"""Checked by mypy, and never run. `--strict` reports an `ignore` that is not needed."""

from typing import Any, assert_type

from scatterhoard import AsyncCache, AsyncWrites, Cache, Table, Writes

untyped = Cache("localhost", "any")
names = Cache("localhost", "name", type=str)
async_names = AsyncCache("localhost", "name", type=str)


@untyped.cached(tags=["users"])
def user(id: int, *, language: str = "en") -> list[str]:
    return [language] * id


@async_names.cached()
async def title(id: int) -> str:
    return str(id)


@names.cached
def bare(id: int) -> str:
    return str(id)


@async_names.cached
async def async_bare(id: int) -> str:
    return str(id)


class Shop:
    @untyped.cached(key=lambda self, id: id)
    def count(self, id: int) -> int:
        return id


async def use() -> None:
    assert_type(user(17, language="de"), list[str])
    assert_type(user.invalidate(id=17), bool)
    assert_type(bare(1), str)
    assert_type(await async_bare(1), str)
    assert_type(await title(1), str)
    assert_type(await title.invalidate(1), bool)
    assert_type(Shop().count(1), int)
    assert_type(Shop.count.invalidate(Shop(), 1), bool)
    assert_type(Shop().count.invalidate(1), bool)
    assert_type(untyped.get(1), Any | None)
    assert_type(names.get_many([1]), dict[int, str])
    assert_type(names.get_or_load(1, lambda: "Ada"), str)
    user("17")  # type: ignore[arg-type]
    user.invalidate()  # type: ignore[call-arg]
    Shop().count("1")  # type: ignore[arg-type]
    names.set(1, 2)  # type: ignore[arg-type]
    Cache("localhost", "name", near_byte=1)  # type: ignore[call-overload]


async def write() -> None:
    row = Table("posts", {"id": int}).row("17").or_insert(likes=0)
    await AsyncWrites("localhost").add(row, "likes", 1)
    AsyncWrites("localhost").add(row, "likes", 1)  # type: ignore[unused-coroutine]
    Writes("localhost").add(row, "likes", 0.5)  # type: ignore[arg-type]
