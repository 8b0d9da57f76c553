"""Entries of the Python package 0.1.6 that earlier recordings lack. `entries.json` has the key and the bytes of each.

Recorded with an empty database: python entries_0_1_6.py redis://127.0.0.1:6379/1 > entries.json
"""

import json
import sys
from dataclasses import dataclass, field
from functools import cached_property, partial

import pydantic
import redis
from scatterhoard import Cache


@dataclass
class Shop:
    name: str
    tenant: int = field(init=False)

    def __post_init__(self):
        self.tenant = 7

    @cached_property
    def title(self):
        return self.name.title()


class Search(pydantic.BaseModel):
    terms: dict[str, int]
    page: int = 1


TUPLES = {
    "tuple": (1, "a"),
    "empty tuple": (),
    "list of rows": [(1, "a"), (2, None)],
    "tuple of rows": ((1,), (2,)),
    "nested tuples": {"rows": [(1, "a")], "mixed": [(1, [2, (3,)]), [4]]},
    "compressed rows": [(it, "a" * 30) for it in range(80)],
}
AB, BA = {"a": 1, "b": 2}, {"b": 2, "a": 1}
SHOP = Shop("tea")
assert SHOP.title == "Tea"
# The argument, the result, and the options of a function.
CALLS = {
    "sorted": (AB, "a", {}),
    "reversed": (BA, "a", {}),
    "nested": ([{"c": BA, "a": {}, "b": {"a": 1}}, AB], "a", {}),
    "model": (Search(terms=BA), "a", {}),
    "selected": (1, "a", {"key": lambda _: BA}),
    "none": (BA, None, {}),
    "patched": (BA, (1, "a"), {}),
    "compressed": (BA, "a" * 3000, {}),
    "stamped": (BA, (1, "a"), {"soft_ttl": 300, "tags": ["a"]}),
    "json": (BA, "a", {"codec": "json"}),
    "pickle": (BA, "a", {"codec": "pickle"}),
    "later field": (SHOP, "a", {}),
    "refreshed": (1, "a", {"refresh": 3600, "tags": ["a"]}),
    "refreshed with an order": (BA, "a", {"refresh": 3600}),
}
OPTIONS = {"timeout": 60, "lease": 60}


def call(cache, label, loader):
    argument, _, options = CALLS[label]
    return cache.cached(name=label, **options)(lambda _: loader())(argument)


def entries(url):
    """Yields a label, a value, and a function that returns the cached value or else that of its loader."""
    for codec in "msgpack", "json":
        with Cache(url, codec, codec=codec, **OPTIONS) as cache:
            for label, value in TUPLES.items():
                yield f"{codec} {label}", value, partial(cache.get_or_load, label)
    with Cache(url, "calls", **OPTIONS) as cache:
        for label, (_, value, _) in CALLS.items():
            yield f"call {label}", value, partial(call, cache, label)


def record(url):
    recorded = {}
    with redis.Redis.from_url(url) as client:
        for label, value, get_or_load in entries(url):
            get_or_load(lambda value=value: value)
            recorded[label] = {key.decode("latin-1"): client.getdel(key).hex() for key in client.keys("*")}
    return recorded


if __name__ == "__main__":
    # Keys name the module of their types.
    recorded = __import__("entries_0_1_6").record(sys.argv[1])
    print("{\n" + ",\n".join(f"{json.dumps(label)}: {json.dumps(it)}" for label, it in recorded.items()) + "\n}")
