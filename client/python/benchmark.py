"""Compares the cache with redis-py and cashews on Redis. Starts a node and a Redis server on this machine.

Each round measures all cases in turn, so that a change of the machine's speed affects all. Times are the medians of
the rounds. All cases return the same small dict.
"""

import argparse
import asyncio
import contextlib
import logging
import multiprocessing
import os
import shutil
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import cashews
import msgspec
import redis
import redis.asyncio
from redis.utils import HIREDIS_AVAILABLE

import scatterhoard

VALUE = {"id": 17, "name": "Ada Lovelace", "email": "ada@example.com", "visits": 1815, "is_admin": True}
PROCESSES, THREADS = 8, 8
ROUND_SECONDS = 0.1
CALLS_PER_CHECK = 50

# Returns the microseconds per call in one round.
Case = Callable[[], float]


@contextlib.contextmanager
def server(command: list[str], port: int) -> Iterator[str]:
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as process,
    ):
        try:
            while True:
                if process.poll() is not None:
                    raise SystemExit(f"{command[0]} has ended")
                with contextlib.suppress(redis.RedisError), redis.Redis("127.0.0.1", port, 1) as client:
                    client.set("ready", 1)
                    break
                time.sleep(0.1)
            yield f"redis://127.0.0.1:{port}/1"
        finally:
            process.kill()


def blocking(call: Callable[[], object]) -> Case:
    def measure() -> float:
        assert call() == VALUE
        count, start = 0, time.perf_counter()
        while (seconds := time.perf_counter() - start) < ROUND_SECONDS:
            for _ in range(CALLS_PER_CHECK):
                call()
            count += CALLS_PER_CHECK
        return seconds / count * 1e6

    return measure


def awaited(runner: asyncio.Runner, call: Callable[[], Awaitable[object]]) -> Case:
    async def measure() -> float:
        assert await call() == VALUE
        count, start = 0, time.perf_counter()
        while (seconds := time.perf_counter() - start) < ROUND_SECONDS:
            for _ in range(CALLS_PER_CHECK):
                await call()
            count += CALLS_PER_CHECK
            await asyncio.sleep(0)
        return seconds / count * 1e6

    return lambda: runner.run(measure())


def cases_with_threads(hoard_url: str, redis_url: str) -> dict[str, Case]:
    client: Any = redis.Redis.from_url(redis_url)
    client.set("user:17", msgspec.msgpack.encode(VALUE))
    decode = msgspec.msgpack.Decoder().decode
    far = scatterhoard.Cache(hoard_url, "user")
    near = scatterhoard.Cache(hoard_url, "user", near_bytes=1 << 20)

    def load() -> object:
        return VALUE

    @near.cached()
    def user(id: int) -> object:
        return VALUE

    far.set(17, VALUE)
    return {
        "redis-py: GET and decoding": blocking(lambda: decode(client.get("user:17"))),
        "near hit: get_or_load": blocking(lambda: near.get_or_load(17, load)),
        "near hit: decorated function": blocking(lambda: user(17)),
        "hit in the cluster: get": blocking(lambda: far.get(17)),
        "hit in the cluster: get_or_load": blocking(lambda: far.get_or_load(17, load)),
    }


def cases_with_asyncio(runner: asyncio.Runner, hoard_url: str, redis_url: str) -> dict[str, Case]:
    client = redis.asyncio.Redis.from_url(redis_url)
    decode = msgspec.msgpack.Decoder().decode
    far = scatterhoard.AsyncCache(hoard_url, "user")
    near = scatterhoard.AsyncCache(hoard_url, "user", near_bytes=1 << 20)
    plain, client_side = cashews.Cache(), cashews.Cache()
    plain.setup(redis_url)
    client_side.setup(redis_url, client_side=True)

    async def get() -> object:
        stored: Any = await client.get("user:17")
        return decode(stored)

    async def load() -> object:
        return VALUE

    @client_side(ttl=600, key="function:{id}")
    async def user(id: int) -> object:
        return VALUE

    runner.run(plain.set("plain:17", VALUE))
    runner.run(client_side.set("side:17", VALUE))
    return {
        "redis.asyncio: GET and decoding": awaited(runner, get),
        "near hit: get_or_load": awaited(runner, lambda: near.get_or_load(17, load)),
        "hit in the cluster: get_or_load": awaited(runner, lambda: far.get_or_load(17, load)),
        "cashews, client-side hit: get": awaited(runner, lambda: client_side.get("side:17")),
        "cashews, client-side hit: decorated": awaited(runner, lambda: user(17)),
        "cashews, hit in Redis: get": awaited(runner, lambda: plain.get("plain:17")),
    }


def report(title: str, cases: dict[str, Case], rounds: int) -> None:
    """The first case is the baseline."""
    times = [[measure() for measure in cases.values()] for _ in range(rounds)]
    medians = [statistics.median(column) for column in zip(*times, strict=True)]
    print(f"\n{title:40}{'µs':>8}{'as long':>10}{'as fast':>10}")
    for name, median in zip(cases, medians, strict=True):
        print(f"{name:40}{median:8.2f}{median / medians[0]:10.2f}{medians[0] / median:10.1f}")


def count_loads(child: Callable[[Callable[[], None], Callable[[], None]], None]) -> int:
    """Runs `child(count_load, wait_for_others)` in each process."""
    context = multiprocessing.get_context("fork")
    loads, barrier = context.Value("i"), context.Barrier(PROCESSES)

    def count_load() -> None:
        with loads.get_lock():
            loads.value += 1

    children = [context.Process(target=child, args=(count_load, barrier.wait)) for _ in range(PROCESSES)]
    for process in children:
        process.start()
    for process in children:
        process.join()
        assert process.exitcode == 0
    return int(loads.value)


def loads_of_scatterhoard(url: str) -> int:
    cache = scatterhoard.Cache(url, "user", near_bytes=1 << 20)

    def child(count_load: Callable[[], None], wait_for_others: Callable[[], None]) -> None:
        def load() -> object:
            count_load()
            time.sleep(0.2)
            return VALUE

        threads = [threading.Thread(target=cache.get_or_load, args=("missing", load)) for _ in range(THREADS)]
        wait_for_others()
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    return count_loads(child)


def loads_of_cashews(url: str, has_lock: bool) -> int:
    async def child(count_load: Callable[[], None], wait_for_others: Callable[[], None]) -> None:
        cache = cashews.Cache()
        cache.setup(url, client_side=True)

        @cache(ttl=600, key=f"missing:{has_lock}", lock=has_lock)
        async def load() -> object:
            count_load()
            await asyncio.sleep(0.2)
            return VALUE

        await cache.get("connected")
        wait_for_others()
        await asyncio.gather(*(load() for _ in range(THREADS)))
        await cache.close()

    return count_loads(lambda *functions: asyncio.run(child(*functions)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("hoard", help="path of a release build of hoard")
    parser.add_argument("--redis", default="redis-server", help="path of redis-server")
    parser.add_argument("--port", type=int, default=21001, help="port of the node; Redis gets the next one")
    parser.add_argument("--rounds", type=int, default=21)
    options = parser.parse_args()
    options.hoard, options.redis = (os.path.abspath(shutil.which(it) or it) for it in (options.hoard, options.redis))
    logging.basicConfig()
    node = [options.hoard, "node", "--standalone", "--listen", f"127.0.0.1:{options.port}", "--state-dir", "."]
    other = [options.redis, "--bind", "127.0.0.1", "--port", str(options.port + 1), "--save", ""]
    with server([*node, "--log", "error"], options.port) as hoard_url, server(other, options.port + 1) as redis_url:
        print(f"redis-py {redis.__version__} {'with' if HIREDIS_AVAILABLE else 'without'} hiredis")
        print(f"\nloads of one missing key by {PROCESSES} processes with {THREADS} threads or tasks")
        print(f"{'scatterhoard':40}{loads_of_scatterhoard(hoard_url):8}")
        print(f"{'cashews':40}{loads_of_cashews(redis_url, has_lock=False):8}")
        print(f"{'cashews with lock=True':40}{loads_of_cashews(redis_url, has_lock=True):8}")
        report("threads", cases_with_threads(hoard_url, redis_url), options.rounds)
        with asyncio.Runner() as runner:
            report("asyncio", cases_with_asyncio(runner, hoard_url, redis_url), options.rounds)


if __name__ == "__main__":
    main()
