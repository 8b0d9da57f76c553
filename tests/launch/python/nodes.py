"""Starts, pauses and stops nodes for the Python suites and for packaging/training. `HOARD_BIN` is the path of `hoard`."""

import os
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Self, TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[3]
HOARD = os.path.abspath(os.environ.get("HOARD_BIN", ROOT / "target/debug/hoard"))
# Offsets of a node's other ports from its first one.
ANY_KEY, HTTP, PEER = 1000, 2000, 10000
# In seconds. Only a failing test waits for so long.
PATIENCE = 90


def until(condition: Callable[[], T], seconds: float = PATIENCE, pause_seconds: float = 0.01) -> T:
    """Returns the first result that is true."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"the condition did not become true in {seconds} s"
        time.sleep(pause_seconds)
    return result


def join_flag(cluster_ports: Iterable[int], host: str = "127.0.0.1") -> str:
    return "--join=" + ",".join(f"{host}:{it + PEER}" for it in cluster_ports)


class Process:
    """Starts a command of `hoard node` in `folder`, and does not wait. Its log is beside the folder. `with` kills it."""

    def __init__(self, folder: Path, command: Sequence[str | Path], http: str, variables: dict[str, str]) -> None:
        self.name = folder.name
        self.log = Path(f"{folder}.log")
        self.command = command
        self._folder = folder
        self._http = http
        self._variables = variables
        folder.mkdir(parents=True, exist_ok=True)
        self.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if error:
            lines = self.log.read_text(errors="replace").splitlines()
            error.add_note("\n    ".join([f"the end of the log of {self.name}:", *lines[-10:]]))
        self.kill()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self._folder, env=self._variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self, how: signal.Signals = signal.SIGTERM, seconds: float = PATIENCE) -> int:
        """Returns the exit code."""
        self.process.send_signal(how)
        return self.process.wait(seconds)

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    @contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def http(self, path: str) -> bytes:
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with without_proxy.open(f"http://{self._http}{path}", timeout=PATIENCE) as response:
            return bytes(response.read())

    def is_ready(self, path: str = "/ready") -> bool:
        code = self.process.poll()
        assert code is None, f"node {self.name} has exited with {code}:\n{self.log.read_text()[-4000:]}"
        with suppress(OSError, HTTPException):
            self.http(path)
            return True
        return False


class Node(Process):
    """A node on 127.0.0.1 with the name of its folder, which has its state. `port` is the any-key port."""

    def __init__(self, folder: Path, cluster_port: int, *flags: str | Path, program: Sequence[str] = (HOARD,)) -> None:
        self.cluster_port = cluster_port
        self.port, self.http_port, self.peer_port = (cluster_port + it for it in (ANY_KEY, HTTP, PEER))
        own = [f"--name={folder.name}", f"--listen=127.0.0.1:{cluster_port}", "--state-dir=."]
        # The caller's HOARD_ variables are meant for other nodes.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("HOARD_")}
        super().__init__(folder, [*program, "node", *own, *flags], f"127.0.0.1:{self.http_port}", variables)


def wait_until_ready(nodes: Sequence[Process], path: str = "/ready", seconds: float = PATIENCE) -> None:
    until(lambda: all(it.is_ready(path) for it in nodes), seconds, pause_seconds=0.05)


def stop_all(nodes: Sequence[Process], seconds: float = PATIENCE) -> None:
    """Stops the nodes at the same time. Each must exit by itself, and with 0."""
    for node in nodes:
        node.process.terminate()
    for node in nodes:
        code = node.process.wait(seconds)
        assert code == 0, f"node {node.name} has exited with {code}"
