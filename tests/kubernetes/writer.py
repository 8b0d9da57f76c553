"""A client that writes new keys through a Service, and later reads all that were acknowledged."""

import contextlib
import itertools
import random
import threading
from collections.abc import Callable
from typing import Any

import redis
from control_plane import wait_for
from redis.backoff import NoBackoff
from redis.retry import Retry

PAUSE_SECONDS = 0.05
# Enough to reach each partition.
PROGRESS_COUNT = 40


class Client:
    def __init__(self, addresses: Callable[[], list[str]], options: dict[str, Any]) -> None:
        self.addresses, self.options = addresses, options

    def connect(self) -> redis.Redis:
        addresses = self.addresses()
        if not addresses:
            raise redis.ConnectionError("the Service has no ready pod")
        return redis.Redis(random.choice(addresses), socket_timeout=5, retry=Retry(NoBackoff(), 0), **self.options)

    def lost(self, numbers: list[int]) -> list[int]:
        """Returns those of the numbers whose keys are missing or wrong."""

        def read() -> list[bytes | None] | None:
            with contextlib.suppress(redis.RedisError), self.connect() as client:
                pipeline = client.pipeline(transaction=False)
                for number in numbers:
                    pipeline.get(f"key:{number}")
                return pipeline.execute()
            return None

        values = wait_for("the values of all keys", read)
        return [number for number, value in zip(numbers, values, strict=True) if value != b"%d" % number]


class Writer:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.acknowledged: list[int] = []
        self.failed_count = 0
        self.is_stopped = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        numbers = itertools.count()
        while not self.is_stopped.wait(PAUSE_SECONDS):
            try:
                with self.client.connect() as client:
                    for number in itertools.islice(numbers, PROGRESS_COUNT):
                        client.set(f"key:{number}", number)
                        self.acknowledged.append(number)
                        self.is_stopped.wait(PAUSE_SECONDS)
            except redis.RedisError:
                self.failed_count += 1

    def stop(self) -> None:
        self.is_stopped.set()
        self.thread.join()

    def wait_for_progress(self) -> None:
        count = len(self.acknowledged) + PROGRESS_COUNT
        wait_for("acknowledged writes", lambda: len(self.acknowledged) >= count)
