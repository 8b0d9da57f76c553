"""Loaders whose progress a test controls."""

import threading
from concurrent.futures import Future

from servers import PATIENCE, start_thread, until


def in_thread(function, *args, **kwargs):
    future = Future()

    def run():
        try:
            future.set_result(function(*args, **kwargs))
        except BaseException as error:
            future.set_exception(error)

    start_thread(run)
    return future


class HeldLoad:
    """A call of `get_or_load` whose loader has started. It returns or raises `result` at `finish`."""

    def __init__(self, cache, key, result, **options):
        self._result = result
        self._started, self._may_end = threading.Event(), threading.Event()
        self._call = in_thread(cache.get_or_load, key, self._load, **options)
        until(lambda: self._started.is_set() or self._call.done())
        assert self._started.is_set(), self._call.result()

    def finish(self):
        self._may_end.set()
        return self._call.result(PATIENCE)

    def _load(self):
        self._started.set()
        self._may_end.wait(PATIENCE)
        if isinstance(self._result, BaseException):
            raise self._result
        return self._result


def never(*_):
    raise AssertionError("the loader was called")


def near_hit(cache, read):
    """Repeats a read until the near cache answers it, and returns that result."""

    def attempt():
        hits = cache.stats().near_hits
        value = read()
        return cache.stats().near_hits > hits and [value]

    return until(attempt)[0]


def waiters_count(cache):
    """Counts a caller once for each key whose load it waits for."""
    cores = getattr(cache, "_cache", cache)._state().cores.values()
    return sum(len(it.signals) for core in cores for it in core._flights.copy().values())
