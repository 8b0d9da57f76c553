"""Entries that the Python package 0.1.3 added. `entries.json` has the key and the bytes that it stored for each.

Recorded with an empty database: python entries_0_1_3.py redis://127.0.0.1:6379/1 > entries.json
"""

import enum
import json
import math
import sys
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from functools import partial
from ipaddress import IPv4Address, ip_interface, ip_network
from pathlib import Path
from time import monotonic, sleep
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import redis
from scatterhoard import Cache
from scatterhoard.django import ScatterhoardCache


class Colour(enum.StrEnum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 2


class OtherId(UUID):
    pass


class OtherDate(date):
    pass


class OtherTime(time):
    pass


class OtherMoment(datetime):
    pass


class Timestamp(datetime):
    nanosecond = 7


@dataclass
class Event:
    at: datetime


class Pair(NamedTuple):
    left: int
    right: Any


class Item(msgspec.Struct, frozen=True, rename="camel"):
    sold_at: datetime


@dataclass
class Noted:
    """Has an attribute that is no field, so only the patch stores it."""

    def with_note(self, note):
        self.note = note
        return self

    def __repr__(self):
        return f"Noted({vars(self)})"


@dataclass
class Order:
    """Decoding would change it, so its patch is whole."""

    price: int
    colour: Colour
    events: list[Event]
    sizes: tuple[int, ...]
    counts: dict[str, int]
    total: int = field(init=False, default=0)

    def __post_init__(self):
        self.price *= 100
        self.total += self.price


class Model(pydantic.BaseModel):
    def __repr__(self):
        """Tests compare this text."""
        return f"{super().__repr__()} {sorted(self.model_fields_set)} {self.__pydantic_private__}"


class User(Model):
    user_id: int = pydantic.Field(alias="userId")
    seen: datetime | None = None


class Upload(Model, extra="allow"):
    data: bytes
    _owner: str = "nobody"


class Host(Model):
    name: str
    address: IPv4Address

    @pydantic.field_validator("name")
    @classmethod
    def qualify(cls, name):
        return f"{name}.test"


class FractionCodec:
    def encode(self, value):
        return str(value).encode() if value else b""

    def decode(self, data):
        return Fraction(data.decode() or 0)


ID = UUID(int=0xABC)
NAIVE = datetime(2031, 10, 26, 2, 30, 5, 9)
MOMENT = NAIVE.replace(tzinfo=ZoneInfo("Europe/Berlin"), fold=1)
ZONES = [timezone(timedelta(hours=-3)), timezone(timedelta(hours=1), "CET")]
LEAVES = [None, True, 2**70, -0.1, math.nan, "Zoë", b"\x00\xff", bytearray(b"a"), Decimal("1.50"), ID, Path("/a")]
LEAVES += [NAIVE.date(), NAIVE, NAIVE.replace(tzinfo=UTC), MOMENT.timetz(), timedelta(1, 2, 3)]
COLLECTIONS = [[], (1, "a"), {1, 2}, frozenset({1}), {(1, 2): 3}, defaultdict(None, a=1)]
DICTS = [Counter(a=2), OrderedDict(b=1, a=2), defaultdict(list, a=[1])]
UPLOAD = Upload(data=b"\xff", more=1)
UPLOAD._owner = "Ada"
MODELS = [User(userId=1), User(userId=1, seen=None), User(userId=1, seen=MOMENT), UPLOAD]
MODELS += [Host(name="a", address="192.0.2.1")]
TYPED = [MOMENT, NAIVE.replace(fold=1), *(NAIVE.replace(tzinfo=it) for it in ZONES), time(7, tzinfo=ZONES[1])]
TYPED += [Event(MOMENT), Pair(1, Level.HIGH), Item(MOMENT), Order(2, Colour.RED, [Event(MOMENT)], (1,), {"a": 1})]
TYPED += [Noted().with_note(it) for it in (LEAVES, COLLECTIONS, DICTS)]
VALUES = [(type(it), it) for it in TYPED + DICTS + MODELS]
VALUES += [(Any, it) for it in [Level.HIGH, [0, Colour.RED], {"a": Level.HIGH}, {Colour.RED: 1}, *DICTS]]
VALUES += [(Any, ["la " * 1000, Level.HIGH]), (float, 1), (bytes, bytearray(b"a")), (UUID, OtherId(int=1))]
VALUES += [(set[int], {Level.HIGH, 11}), (Counter[int], Counter({1: 2})), (list[User | Host], [MODELS[0], MODELS[-1]])]
FRACTIONS = [Fraction(1, 3), Fraction(0), Fraction(10**3000)]
ARGUMENTS = [*MODELS, OtherId(int=1), OtherDate(2031, 3, 1), OtherTime(7, 30), Timestamp(2031, 3, 1)]
ARGUMENTS += [OtherMoment(2031, 3, 1, tzinfo=MOMENT.tzinfo), pydantic.HttpUrl("https://example.com/a")]
ARGUMENTS += [IPv4Address("192.0.2.1"), ip_network("2001:db8::/32"), ip_interface("192.0.2.1/24")]
OPTIONS = {"timeout": 60, "lease": 60}
TAGS = ["b", b"\xff", "a", "b"]


def entries(url):
    """Yields a label, a value, and a function that returns the cached value or else that of its loader."""
    for codec in "msgpack", "json":
        for number, (kind, value) in enumerate(VALUES):
            with Cache(url, codec, codec=codec, type=kind, **OPTIONS) as cache:
                yield f"{codec} {number}", value, partial(cache.get_or_load, number)
    for name in "msgpack", "json", "pickle":
        yield from with_stamps(url, name, name, ["a", 17, "la " * 1000, Level.HIGH])
    yield from with_stamps(url, "custom", FractionCodec(), FRACTIONS)
    with Cache(url, "custom", codec=FractionCodec(), **OPTIONS) as cache:
        for number, value in enumerate(FRACTIONS):
            yield f"custom {number}", value, partial(cache.get_or_load, number)
    with Cache(url, "keys", **OPTIONS) as cache:
        yield from calls(cache)
    yield from of_django(url)


def backend(url, **options):
    return ScatterhoardCache(url, {"KEY_PREFIX": "site", "VERSION": 3, "OPTIONS": OPTIONS | options})


def with_stamps(url, name, codec, values):
    django = backend(url, codec=codec, soft_ttl=200)
    with Cache(url, "stamp", codec=codec, soft_ttl=200, **OPTIONS) as cache:
        for number, value in enumerate(values):
            yield f"stamp {name} {number}", value, partial(cache.get_or_load, (name, number), tags=TAGS)
            yield f"django stamp {name} {number}", value, partial(django.get_or_set, f"{name}{number}")


def calls(cache):
    loaders = []

    @cache.cached
    def one(argument) -> int:
        return loaders.pop()()

    @cache.cached
    def shadowed(a=1, /, **more) -> int:
        return loaders.pop()()

    @cache.cached(codec="json")
    def with_codec() -> int:
        return loaders.pop()()

    for number, call in enumerate([*(partial(one, it) for it in ARGUMENTS), partial(shadowed, a=2), with_codec]):
        yield f"call {number}", number, lambda loader, call=call: loaders.append(loader) or call()


def of_django(url):
    def owner(loader):
        if not (lock := backend(url).lock("lock", timeout=600)).locked():
            lock.acquire(token=loader())
        return backend(url).get("lock")

    yield "django lock", "token", owner
    yield "django patch", MOMENT, partial(backend(url, codec="msgpack").get_or_set, "patch")
    yield "django custom", FRACTIONS[0], partial(backend(url, codec=FractionCodec()).get_or_set, "custom")


def take_all(client):
    return {key.decode("latin-1"): client.getdel(key).hex() for key in client.keys("*")}


def marker(url, client):
    """Returns the placeholder of a slow load, which has the key "slow" in `backend`."""
    found = {}

    def load(lease):
        deadline = monotonic() + lease
        while not found and monotonic() < deadline:
            sleep(0.01)
            found.update(take_all(client))
        return 1

    # On a busy machine, a short lease may end before the marker is stored.
    for lease in 0.5, 3, 12:
        with Cache(url, "django", codec="pickle", timeout=60, lease=lease) as cache:
            cache.get_or_load("site:3:slow", partial(load, lease), tags=TAGS)
            cache.delete("site:3:slow")
        if found:
            break
    return found


def record(url):
    recorded = {}
    with redis.Redis.from_url(url) as client:
        for label, value, get_or_load in entries(url):
            get_or_load(lambda value=value: value)
            recorded[label] = take_all(client)
        return recorded | {"marker": marker(url, client)}


if __name__ == "__main__":
    # Keys, patches and pickles name the module of their classes.
    recorded = __import__("entries_0_1_3").record(sys.argv[1])
    print("{\n" + ",\n".join(f"{json.dumps(label)}: {json.dumps(it)}" for label, it in recorded.items()) + "\n}")
