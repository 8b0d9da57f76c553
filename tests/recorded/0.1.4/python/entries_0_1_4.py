"""Entries that the Python package 0.1.4 added. `entries.json` has the key and the bytes that it stored for each.

Recorded with an empty database: python entries_0_1_4.py redis://127.0.0.1:6379/1 > entries.json
"""

import enum
import hashlib
import json
import re
import sys
from dataclasses import dataclass
from functools import partial

import pydantic
import redis
from scatterhoard import Cache
from scatterhoard.django import ScatterhoardCache


class Level(enum.IntEnum):
    HIGH = 2


@dataclass
class Note:
    """Its patch distinguishes a field with None from an attribute that was set later."""

    text: str
    author: str | None = None

    def __post_init__(self):
        self.text = self.text.strip()

    def __repr__(self):
        return repr(vars(self))


class Account(pydantic.BaseModel):
    name: str
    token: str | None = pydantic.Field(None, exclude=True)


class TextCodec:
    def encode(self, value):
        return value.encode()

    def decode(self, data):
        return data.decode()


SEEN = Note("a")
SEEN.reader = None
RECORDS = [Note("a"), SEEN, Account(name="Ada", token="t")]
LONG = "a" * 3000
# A block of zstd has at most 128 KiB.
TWO_BLOCKS = "a" * 140_000
OPTIONS = {"timeout": 60, "lease": 60}


def entries(url):
    """Yields a label, a value, and a function that returns the cached value or else that of its loader."""
    for codec in "msgpack", "json":
        for number, value in enumerate(RECORDS):
            with Cache(url, codec, codec=codec, type=type(value), **OPTIONS) as cache:
                yield f"{codec} {number}", value, partial(cache.get_or_load, number)
    for name in "msgpack", "json", "pickle":
        yield from without_compression(url, name, name, [LONG, [LONG, Level.HIGH], [TWO_BLOCKS, Level.HIGH]])
    yield from without_compression(url, "custom", TextCodec(), [LONG])
    with Cache(url, "stamp", soft_ttl=200, **OPTIONS) as cache:
        yield "plain msgpack incompressible", hashlib.shake_128().digest(2048), partial(cache.get_or_load, 0)
    django = ScatterhoardCache(url, {"OPTIONS": OPTIONS | {"compression": "none"}})
    yield "django plain", LONG, partial(django.get_or_set, "plain")
    yield "django counter", 3, lambda loader: django.get("n") or django.incr("n", loader(), ignore_key_check=True)


def without_compression(url, name, codec, values):
    with Cache(url, "plain", codec=codec, compression="none", **OPTIONS) as cache:
        for number, value in enumerate(values):
            yield f"plain {name} {number}", value, partial(cache.get_or_load, (name, number))
            stamped = partial(cache.get_or_load, (name, number, "stamp"), soft_ttl=200, tags=["a"])
            yield f"plain {name} {number} stamp", value, stamped


def notation(stored):
    parts = re.split(rb"(a{100,})", stored)
    return " ".join(f"61*{len(it)}" if index % 2 else it.hex() for index, it in enumerate(parts) if it)


def record(url):
    recorded = {}
    with redis.Redis.from_url(url) as client:
        for label, value, get_or_load in entries(url):
            get_or_load(lambda value=value: value)
            recorded[label] = {key.decode("latin-1"): notation(client.getdel(key)) for key in client.keys("*")}
    return recorded


if __name__ == "__main__":
    # Patches and pickles name the module of their classes.
    recorded = __import__("entries_0_1_4").record(sys.argv[1])
    print("{\n" + ",\n".join(f"{json.dumps(label)}: {json.dumps(it)}" for label, it in recorded.items()) + "\n}")
