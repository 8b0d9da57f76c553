"""Entries of the Python package 0.1.2. `entries.json` has the key and the bytes that the release stored for each.

Recorded with an empty database: python entries.py redis://127.0.0.1:6379/1 > entries.json
"""

import enum
import json
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import partial
from pathlib import PurePosixPath
from typing import Any, Literal, NamedTuple, TypedDict
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import redis
from scatterhoard import Cache
from scatterhoard.django import ScatterhoardCache


class Colour(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 2


class Text(str):
    pass


@dataclass(frozen=True)
class Point:
    x: int
    colour: Colour = Colour.RED


class Pair(NamedTuple):
    left: int
    right: str


class Row(TypedDict):
    id: UUID


class Item(msgspec.Struct, tag=True, rename="camel"):
    unit_price: Decimal


ID = UUID(int=0xABC)
MOMENT = datetime(2031, 3, 1, 7, 30, 5, 9, UTC)
PLAIN = [None, True, 0, -(2**63), 2**64 - 1, -1.5, "", "Zoë", [1, ["a"]], {"a": {"b": None}}]
TYPED = [b"\x00\xff", bytearray(b"a"), (1, "a"), {1}, frozenset({1}), ID, Decimal("1.50"), MOMENT, date(2031, 3, 1)]
TYPED += [MOMENT.replace(tzinfo=None), time(7, 30), timedelta(1, 2, 3), Colour.RED, Level.HIGH, Point(1), Pair(1, "a")]
VALUES = [(Any, it) for it in [*PLAIN, "la " * 1000]] + [(type(it), it) for it in [*TYPED, Item(Decimal(2))]]
VALUES += [(Row, {"id": ID}), (dict[int, list[Point]] | None, {1: [Point(2)]}), (Literal["a"], "a")]
KEYS = [17, -1, True, "a:b", "Zoë\ud800", b"\x00\xff", ID, Level.HIGH, (), (1, "a:b\\", ("ü", ID))]
ARGUMENTS = [it for it in PLAIN + TYPED if not isinstance(it, bytearray)]
ARGUMENTS += ['a"\\:', Text("a"), PurePosixPath("/a"), {"b": 1, 2: {3, "c"}}, time(7, tzinfo=UTC)]
ARGUMENTS += [MOMENT.astimezone(it) for it in (ZoneInfo("Asia/Tokyo"), timezone(timedelta(hours=-3)))]
OPTIONS = {"timeout": 60, "lease": 60}


def entries(url):
    """Yields a label, a value, and a function that returns the cached value or else that of its loader."""
    for codec in "msgpack", "json", "pickle":
        for number, (kind, value) in enumerate(VALUES):
            with Cache(url, codec, codec=codec, type=kind, **OPTIONS) as cache:
                yield f"{codec} {number}", value, partial(cache.get_or_load, number)
    django = ScatterhoardCache(url, {"KEY_PREFIX": "site", "VERSION": 3, "OPTIONS": OPTIONS})
    for number, (_, value) in enumerate(VALUES):
        yield f"django {number}", value, partial(django.get_or_set, f"key{number}")
    with Cache(url, "keys", **OPTIONS) as cache:
        for number, key in enumerate(KEYS):
            yield f"key {number}", {1: [MOMENT, b"a"]}, partial(cache.get_or_load, key)
        yield from calls(cache)


def calls(cache):
    loaders = []

    @cache.cached
    def one(argument) -> Point:
        return loaders.pop()()

    @cache.cached(name="na:me")
    def many(a, /, b=2, *rest, c="c", **more) -> Point:
        return loaders.pop()()

    @dataclass
    class Shop:
        id: int

        @cache.cached
        def whole(self, item=1) -> Point:
            return loaders.pop()()

        @cache.cached(key=lambda self, item: (self.id, item))
        def selected(self, item) -> Point:
            return loaders.pop()()

    others = [partial(many, 1), partial(many, 1, 3, 4, z=5, c=6), Shop(7).whole, partial(Shop(7).selected, item="a")]
    for number, call in enumerate([*(partial(one, it) for it in ARGUMENTS), *others]):
        yield f"call {number}", Point(number), lambda loader, call=call: loaders.append(loader) or call()


def record(url):
    """A missing value has no key that `KEYS` lists, and is recorded as an empty dict."""
    recorded = {}
    with redis.Redis.from_url(url) as client:
        for label, value, get_or_load in entries(url):
            get_or_load(lambda value=value: value)
            recorded[label] = {key.decode("latin-1"): client.getdel(key).hex() for key in client.keys("*")}
    return recorded


if __name__ == "__main__":
    # Pickles name the module of their classes.
    lines = [
        f"{json.dumps(label)}: {json.dumps(it)}" for label, it in __import__("entries").record(sys.argv[1]).items()
    ]
    print("{\n" + ",\n".join(lines) + "\n}")
