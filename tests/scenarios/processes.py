"""The runner's side of the drivers, and the links between their caches and the nodes."""

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, Self

from servers import ROOT

DRIVERS = Path(__file__).parent / "drivers"
COMMANDS = {
    "rust": [os.environ.get("HOARD_DRIVER_BIN", f"{ROOT}/target/debug/scenario-driver")],
    "python": [sys.executable, f"{DRIVERS}/driver.py", "threads"],
    "js": ["node", f"{DRIVERS}/driver.mjs"],
    "asyncio": [sys.executable, f"{DRIVERS}/driver.py", "asyncio"],
}
LINE_BYTES_MAX = 1 << 20

Message = dict[str, Any]


class Driver:
    """A process that has all caches of one language."""

    def __init__(self, language: str, commands: asyncio.StreamWriter) -> None:
        self.language = language
        self._commands = commands
        self._listeners: list[Callable[[Message], None]] = []

    @classmethod
    @contextlib.asynccontextmanager
    async def running(cls, language: str, logs: Path) -> AsyncIterator[Self]:
        log, pipe = logs / f"{language}.log", asyncio.subprocess.PIPE
        environment = os.environ | {"PYTHONPATH": f"{ROOT}/client/python/src"}
        with log.open("w") as errors:
            process = await asyncio.create_subprocess_exec(
                *COMMANDS[language], stdin=pipe, stdout=pipe, stderr=errors, env=environment, limit=LINE_BYTES_MAX
            )
        assert process.stdin and process.stdout
        driver = cls(language, process.stdin)
        try:
            async with asyncio.TaskGroup() as tasks:
                reading = tasks.create_task(driver._read(process.stdout, log))
                # Any answer shows that it has started.
                answer = asyncio.Future[Message]()
                driver.send({"op": "stats", "cache": None}, answer.set_result)
                await answer
                yield driver
                reading.cancel()
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    async def _read(self, lines: asyncio.StreamReader, log: Path) -> None:
        async for line in lines:
            message = json.loads(line)
            self._listeners[message["id"]](message)
        raise RuntimeError(f"the driver for {self.language} has exited:\n{log.read_text()[-4000:]}")

    def send(self, command: Message, listener: Callable[[Message], None] = lambda _: None) -> int:
        """Returns the id of the command."""
        number = len(self._listeners)
        self._listeners.append(listener)
        self._commands.write(json.dumps({"id": number, "args": [], "options": {}, **command}).encode() + b"\n")
        return number


class Link:
    """Forwards the connections of one cache to a node. Caches with different addresses share nothing in a process."""

    def __init__(self, node_port: int) -> None:
        self.waits_count = 0
        """Replies that another process holds a lease."""
        self._node_port = node_port
        self._is_cut = False
        self._passes_requests = asyncio.Event()
        self._ends: list[asyncio.StreamWriter] = []

    async def open(self) -> str:
        self._server = await asyncio.start_server(self._forward, "127.0.0.1")
        self.restore()
        return f"redis://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"

    def hold(self) -> None:
        self._passes_requests.clear()

    def cut(self) -> None:
        self._is_cut = True
        while self._ends:
            self._ends.pop().close()

    def restore(self) -> None:
        self._is_cut = False
        self.waits_count = 0
        self._passes_requests.set()

    def close(self) -> None:
        self.cut()
        self._server.close()

    async def _forward(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with contextlib.closing(client), contextlib.suppress(OSError, asyncio.CancelledError):
            replies, node = await asyncio.open_connection("127.0.0.1", self._node_port)
            self._ends += client, node
            if self._is_cut:
                self.cut()
            await asyncio.gather(self._copy_requests(requests, node), self._copy_replies(replies, client))

    async def _copy_requests(self, requests: asyncio.StreamReader, node: asyncio.StreamWriter) -> None:
        with contextlib.closing(node):
            while data := await requests.read(1 << 16):
                await self._passes_requests.wait()
                node.write(data)

    async def _copy_replies(self, replies: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        with contextlib.closing(client):
            while data := await replies.read(1 << 16):
                self.waits_count += data.count(b"\r\nwait\r\n")
                client.write(data)
