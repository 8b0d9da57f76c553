"""Entries of the Python package 0.1.5 that earlier recordings lack. `entries.json` has the key and the bytes of each.

Recorded with an empty database: python entries_0_1_5.py redis://127.0.0.1:6379/1 > entries.json
"""

import json
import sys
from datetime import date
from functools import partial

import redis
from scatterhoard import Cache, Json, Refresh, Stats, Table

DAILY = Table("shop.daily", {"post": int, "day": date}, group=int)
# Their pickles name the modules of the package, and so do the keys of functions that take them.
OBJECTS = {
    "table": DAILY,
    "row": DAILY.row(post=17, day="2031-03-01").with_group(17).or_insert(likes=0),
    "json": Json({"a": [1, None]}),
    "stats": Stats(near_hits=1, misses=2),
}
OPTIONS = {"timeout": 60, "lease": 60}


def entries(url):
    """Yields a label, a value, and a function that returns the cached value or else that of its loader."""
    with Cache(url, "pickle", codec="pickle", **OPTIONS) as cache:
        for label, value in OBJECTS.items():
            yield label, value, partial(cache.get_or_load, label)
    with Cache(url, "msgpack", **OPTIONS) as cache:
        yield "refreshed", "a", partial(cache.get_or_load_refreshed, "refreshed", Refresh(3600), tags=["a"])
        loaders = []

        @cache.cached
        def describe(stats: Stats) -> str:
            return loaders.pop()()

        yield "call with stats", "a", lambda loader: loaders.append(loader) or describe(OBJECTS["stats"])


def record(url):
    recorded = {}
    with redis.Redis.from_url(url) as client:
        for label, value, get_or_load in entries(url):
            get_or_load(lambda value=value: value)
            recorded[label] = {key.decode("latin-1"): client.getdel(key).hex() for key in client.keys("*")}
    return recorded


if __name__ == "__main__":
    # Keys name the module of their function.
    recorded = __import__("entries_0_1_5").record(sys.argv[1])
    print("{\n" + ",\n".join(f"{json.dumps(label)}: {json.dumps(it)}" for label, it in recorded.items()) + "\n}")
