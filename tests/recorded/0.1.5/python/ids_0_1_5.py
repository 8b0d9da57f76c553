"""Two generators of the Python package 0.1.5, on a clock that stands still. The first keeps its worker id, and the
second releases it. `ids.json` has their ids, and the keys that they left.

Recorded with an empty database: python ids_0_1_5.py redis://127.0.0.1:6379/1 0 > ids.json
The last argument advances the clock by so many milliseconds.
"""

import importlib
import json
import sys
import time

import redis

URL, NOW_MS = sys.argv[1], 1_930_000_000_000 + int(sys.argv[2])
OPTIONS = {"lease": 600, "first_use": "use_at_once", "timeout": 60}

real_ns = time.clock_gettime_ns
time.clock_gettime_ns = lambda clock: NOW_MS * 1_000_000 if clock == time.CLOCK_REALTIME else real_ns(clock)
# The package takes its clock when it is imported.
IdGenerator = importlib.import_module("scatterhoard.ids").IdGenerator

held = IdGenerator(URL, "café", preferred=7, **OPTIONS)
ids = [held.next(), held.next()]
with IdGenerator(URL, "café", preferred=8, **OPTIONS) as released:
    ids.append(released.next())
with redis.Redis.from_url(URL) as client:
    keys = {key.decode("latin-1"): client.get(key).hex() for key in sorted(client.keys("*"))}
print(json.dumps({"ids": ids, "keys": keys}, indent=2))
