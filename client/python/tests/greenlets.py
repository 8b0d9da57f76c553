"""Greenlets time out at random points of their calls, and no call of another may fail. Arguments: a URL and a name."""

import random
import sys

import gevent
from gevent import monkey


def main(url, name):
    from scatterhoard import Cache

    cache, large = Cache(url, name, near_bytes=1 << 20, timeout=90, lease=90), random.randbytes(4 << 20)

    def impatient(number):
        with gevent.Timeout(random.random() / 300, False):
            cache.set("large", large) if number % 40 == 0 else cache.get("missing")
            cache.get_or_load(("load", number), lambda: gevent.sleep(0.001) or number)

    def patient(key, number):
        cache.set(key, number)
        assert cache.get(key) == cache.get_or_load(("load", number), lambda: number) == number

    with gevent.Timeout(80):
        for number in range(200):
            calls = [gevent.spawn(impatient, number) for _ in range(3)]
            gevent.joinall(calls + [gevent.spawn(patient, key, number) for key in range(3)], raise_error=True)


if __name__ == "__main__":
    monkey.patch_all()
    main(*sys.argv[1:])
