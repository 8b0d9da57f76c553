"""A process of hoard-writer, which is worker and relay for the table `posts`. `HOARD_WRITER_BIN` is its path."""

import contextlib
import http.client
import os
import sqlite3
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis
from servers import PATIENCE, until

TABLE = "CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT NOT NULL DEFAULT 0, title TEXT)"
OUTBOX = """name = "cache" # {{ ü }} $(POD_IP)
[tables.posts]
keys = ["post:${id}"]
reset = { prefixes = ["post:"] }
"""


def execute_in_sqlite(file: Path, sql: str) -> list[tuple[Any, ...]]:
    with contextlib.closing(sqlite3.connect(file, timeout=PATIENCE, isolation_level=None)) as connection:
        return connection.execute(sql).fetchall()


class Writer:
    def __init__(self, arguments: list[str], variables: dict[str, str], log: Path) -> None:
        self._command = [os.environ["HOARD_WRITER_BIN"], *arguments]
        self._variables = variables
        self._log = log
        self.process: subprocess.Popen[bytes] | None = None

    def install_outbox(self) -> None:
        command = [self._command[0], "outbox", "install"]
        subprocess.run(command, env=self._variables, stdout=subprocess.DEVNULL, check=True)

    def spawn(self) -> None:
        """Does nothing while it runs."""
        if not self.process or self.process.poll() == 1:
            with self._log.open("a") as log:
                self.process = subprocess.Popen(self._command, env=self._variables, stderr=log)
        assert self.process.poll() in (None, 1)

    def start(self) -> None:
        """Restarts it as a supervisor does, because it exits if its first connection fails."""

        def is_running() -> bool:
            self.spawn()
            return bool(self.get("/health"))

        try:
            until(is_running)
        except AssertionError as error:
            raise AssertionError(self._log.read_text()[-2000:]) from error

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def get(self, path: str) -> str:
        """Returns an empty text after an error."""
        connection = http.client.HTTPConnection(self._variables["HOARD_WRITER_HTTP"], timeout=PATIENCE)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            connection.request("GET", path)
            if (response := connection.getresponse()).status == 200:
                return response.read().decode()
        return ""

    def check(self, client: redis.Redis, execute: Callable[[str], Any], queue: str, probes: list[str]) -> None:
        """Runs it on an empty database: a like must reach its row, and invalidate the cached post."""
        execute(TABLE)
        execute("INSERT INTO posts (id) VALUES (17)")
        self.install_outbox()
        try:
            self.start()
            client.set("post:17", "old")
            client.execute_command("HOARD.WRITE", queue, "posts", '{"id":17}', "ADD", "likes", 3)
            until(lambda: execute("SELECT likes FROM posts") == [(3,)] and not client.exists("post:17"))
            until(lambda: all(map(self.get, probes)) and f'queue="{queue}"' in self.get("/metrics"))
            self.process.terminate()
            assert self.process.wait(PATIENCE) == 0, self._log.read_text()
        finally:
            self.kill()
