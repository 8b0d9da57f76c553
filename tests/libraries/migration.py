"""Follows docs/migrate/migration.md with real processes. No job and no key may be lost.

A Redis with a Celery worker is replaced by one node, two more join, the first is killed, and the keys go back to Redis.
The commands come from the page. Each of its machines is a loopback address and a folder here.
"""

import argparse
import contextlib
import itertools
import json
import os
import re
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
from celery import Celery
from checks import require

HERE = Path(__file__).resolve().parent
PAGE = (HERE / "../../docs/migrate/migration.md").read_text()
PASSWORD = "password"
TIMEOUT_SECONDS = 120
JOBS_COUNT = 20
DATABASES = [0, 9]
REDIS_CONF = """bind 10.0.0.{machine}
port 6379
requirepass {password}
dir /var/lib/redis
pidfile redis.pid
appendonly yes
"""
# For each key: the commands that write it, and those that read it.
KEYS = {
    "string": (["SET {} text EX 100000"], ["GET {}"]),
    "bitmap": (["SETBIT {} 1000 1"], ["GET {}"]),
    "hyperloglog": (["PFADD {} a b c"], ["PFCOUNT {}"]),
    "hash": (["HSET {} a 1 b 2", "EXPIRE {} 100000"], ["HGETALL {}"]),
    "list": (["RPUSH {} " + " ".join(map(str, range(5000)))], ["LRANGE {} 0 -1"]),
    "set": (["SADD {} a b 3"], ["SMEMBERS {}"]),
    "zset": (["ZADD {} 1.5 a -2 b"], ["ZRANGE {} 0 -1 WITHSCORES"]),
    "geo": (["GEOADD {} 13.4 52.5 berlin"], ["GEOHASH {} berlin"]),
    "stream": (
        ["XADD {} * a 1", "XADD {} * b 2", "XGROUP CREATE {} g 0", "XREADGROUP GROUP g c COUNT 1 STREAMS {} >"],
        ["XRANGE {} - +", "XPENDING {} g"],
    ),
}


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        with contextlib.suppress(redis.RedisError):
            if condition():
                return
        require(time.monotonic() < deadline, f"timeout: {what}")
        time.sleep(0.05)


def page_lines(heading: str, language: str) -> list[str]:
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return "".join(re.findall(f"```{language}\n(.*?)```", section, re.DOTALL)).replace("\\\n", "").splitlines()


def kill(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class Machines:
    """Runs the commands of the page."""

    def __init__(self, directory: Path, port: int, cleanup: contextlib.ExitStack) -> None:
        self.directory, self.cleanup = directory, cleanup
        self.ports = {"6379": port, "8379": port + 2000, "16379": port + 10000, "26379": port + 1}
        secret = secrets.token_hex(32)
        for machine in [1, 2, 3]:
            home = directory / str(machine)
            (home / "data").mkdir(parents=True)
            (home / "secret").write_text(secret)
            (home / "redis.conf").write_text(self.localize(REDIS_CONF.format(machine=machine, password=PASSWORD)))

    def localize(self, text: str) -> str:
        text = re.sub(r"\b\d?\d379\b", lambda it: str(self.ports[it[0]]), text.replace("10.0.0.", "127.0.0."))
        text = text.replace("/var/lib/redis", "data")
        return re.sub(r"/etc/\w+/", "./", text).replace("redis-cli", f"redis-cli -p {self.ports['6379']}")

    def spawn(self, words: list[str], home: Path, settings: dict[str, str]) -> subprocess.Popen[bytes]:
        with (home / "log").open("a") as log:
            process = subprocess.Popen(
                words, cwd=home, env=os.environ | settings, stdout=log, stderr=log, start_new_session=True
            )
        self.cleanup.callback(kill, process)
        return process

    def start(self, machine: int, line: str) -> subprocess.Popen[bytes]:
        print(f"{machine}$ {line}", flush=True)
        program, *words = shlex.split(self.localize(line), comments=True)
        if program == "hoard":
            program = os.path.abspath(os.environ["HOARD_BIN"])
        settings = {"REDISCLI_AUTH": PASSWORD, "HOARD_STATE_DIR": "state"}
        if "--http" in words:
            settings["HOARD_REQUIREPASS"] = PASSWORD
        return self.spawn([program, *words], self.directory / str(machine), settings)

    def run(self, machine: int, line: str) -> None:
        require(self.start(machine, line).wait(TIMEOUT_SECONDS) == 0, f"failed; the logs are in {self.directory}")

    def serve(self, machine: int, line: str) -> subprocess.Popen[bytes]:
        process = self.start(machine, line)
        wait_until(line, lambda: process.poll() is not None or self.client(machine).dbsize() is not None)
        require(process.poll() is None, f"failed; the logs are in {self.directory}")
        return process

    def url(self, machine: int, database: int = 0) -> str:
        return self.localize(f"redis://:{PASSWORD}@10.0.0.{machine}:6379/{database}")

    def client(self, machine: int, database: int = 0) -> redis.Redis:
        return redis.Redis.from_url(self.url(machine, database), socket_timeout=TIMEOUT_SECONDS)


class Queue:
    """A producer and a worker."""

    def __init__(self, machines: Machines, settings: dict[str, Any]) -> None:
        self.home, self.app = machines.directory, Celery()
        self.app.conf.update(settings)
        self.jobs: set[str] = set()
        (self.home / "jobs").touch()
        words = [sys.executable, str(HERE / "python/migration_worker.py")]
        self.worker = machines.spawn(words, self.home, {"CELERY_SETTINGS": json.dumps(settings)})

    def enqueue(self, name: str) -> None:
        for number in range(JOBS_COUNT):
            self.app.send_task("run", [f"{name}-{number}"], retry_policy={"max_retries": 100})
            self.jobs.add(f"{name}-{number}")

    @contextlib.contextmanager
    def busy(self, name: str) -> Iterator[None]:
        """One job runs meanwhile, and others wait. None is in transit: that one would be lost with any server."""
        hold = self.home / f"hold-{name}-0"
        hold.touch()
        self.enqueue(name)
        wait_until("the start of a job", hold.read_text)
        yield
        hold.unlink()
        self.enqueue(f"after-{name}")
        wait_until("all jobs have run", lambda: self.jobs <= set((self.home / "jobs").read_text().split()))
        print(f"{name}: all {len(self.jobs)} jobs have run", flush=True)


def fill(machines: Machines, prefix: str) -> None:
    for database, (key, (writes, _)) in itertools.product(DATABASES, KEYS.items()):
        for line in writes:
            machines.client(1, database).execute_command(*line.format(f"data:{prefix}:{key}").split())


def contents(machines: Machines, machine: int) -> dict[str, object]:
    found: dict[str, object] = {"function": machines.client(machine).fcall("seven", 0)}
    for database in DATABASES:
        client = machines.client(machine, database)
        for key in map(bytes.decode, client.keys("data:*")):
            for line in [*KEYS[key.split(":")[-1]][1], "PEXPIRETIME {}"]:
                found[f"{database} {line.format(key)}"] = client.execute_command(*line.format(key).split())
    return found


def require_contents(machines: Machines, machine: int, expected: dict[str, object]) -> None:
    wait_until("leaders", lambda: contents(machines, machine))
    found = contents(machines, machine)
    require(found == expected, f"differences: {[it for it in found | expected if found.get(it) != expected.get(it)]}")


@contextlib.contextmanager
def continuous_writes(machines: Machines) -> Iterator[None]:
    """Writes through each machine in turn. Afterwards, all acknowledged keys must exist."""
    is_done = threading.Event()

    def write() -> list[str]:
        clients, keys = itertools.cycle([machines.client(it) for it in [1, 2, 3]]), []
        while not is_done.wait(0.005):
            with contextlib.suppress(redis.RedisError):
                next(clients).set(key := secrets.token_hex(8), 1)
                keys.append(key)
        return keys

    with ThreadPoolExecutor() as threads:
        writer = threads.submit(write)
        try:
            yield
        finally:
            is_done.set()
    keys = writer.result()
    require(machines.client(2).exists(*keys) == len(keys), "acknowledged keys are lost")
    print(f"all {len(keys)} acknowledged keys exist", flush=True)


def files_of_redis(folder: Path) -> dict[str, bytes]:
    return {it.name: it.read_bytes() for it in [folder / "dump.rdb", *(folder / "appendonlydir").iterdir()]}


def migrate(machines: Machines) -> None:
    old, client = machines.serve(1, "redis-server /etc/redis/redis.conf"), machines.client(1)
    queue = Queue(machines, {"broker_url": machines.url(1)})
    client.function_load("#!lua name=lib\nredis.register_function('seven', function() return 7 end)")
    fill(machines, "base")
    client.bgrewriteaof()
    wait_until("the rewrite", lambda: not client.info("persistence")["aof_rewrite_in_progress"])
    fill(machines, "appended")
    expected = contents(machines, 1)

    check, shut_down, take_over = page_lines("Stop Redis and take over", "sh")
    with queue.busy("takeover"):
        machines.run(1, check)
        machines.run(1, shut_down)
        old.wait(TIMEOUT_SECONDS)
        files = files_of_redis(machines.directory / "1/data")
        first = machines.serve(1, take_over)
        require_contents(machines, 1, expected)
    kill(queue.worker)

    restart, join, ready = page_lines("Grow to three nodes", "sh")
    first.terminate()
    require(first.wait(TIMEOUT_SECONDS) == 0, "the node has not stopped cleanly")
    first = machines.serve(1, restart)
    settings = [machines.localize(it).split(" = ") for it in page_lines("Grow to three nodes", "python")]
    queue = Queue(machines, {name: json.loads(value) for name, value in settings})
    with continuous_writes(machines), queue.busy("failover"):
        others = [machines.serve(machine, join) for machine in [2, 3]]
        machines.run(3, ready)
        kill(first)
        for machine in [2, 3]:
            require_contents(machines, machine, expected)
    originals = files_of_redis(machines.directory / "1/data/redis-originals")
    require(originals == files, "the files of Redis were changed")

    kill(queue.worker)
    machines.run(1, *page_lines("Go back to Redis", "sh"))
    for node in others:
        kill(node)
    machines.serve(1, "redis-server /etc/redis/redis.conf --appendonly no")
    require_contents(machines, 1, expected)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True, help="the port instead of 6379")
    parser.add_argument("--out", type=Path, required=True, help="folder for logs and data; it is replaced")
    args = parser.parse_args()
    shutil.rmtree(args.out, ignore_errors=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with contextlib.ExitStack() as cleanup:
        migrate(Machines(args.out.resolve(), args.port, cleanup))


if __name__ == "__main__":
    main()
