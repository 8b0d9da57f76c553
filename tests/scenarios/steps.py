"""The steps of scenarios. README.md has their meaning."""

import asyncio
import base64
import contextlib
import itertools
import json
import random
import re
import time
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from processes import Driver, Link, Message
from servers import PATIENCE, Node

# No scenario that needs an answer or a lease must lose it because the machine is busy.
PATIENT = {"timeout_ms": PATIENCE * 1000, "lease_ms": 2 * PATIENCE * 1000, "jitter": 0}
# Above the `--max-value` of the nodes, also after compression.
OVERSIZED = base64.b64encode(random.randbytes(70_000)).decode()
POLL_SECONDS = 0.02
ID_EPOCH = 1_704_067_200

Step = Callable[..., Awaitable[None]]
STEPS: dict[re.Pattern[str], Step] = {}
_numbers = itertools.count()


def step(pattern: str) -> Callable[[Step], Step]:
    return lambda method: STEPS.setdefault(re.compile(pattern), method)


def process_names(steps: Iterable[str]) -> list[str]:
    return sorted(set(re.findall(r"\b([A-Z]):", "\n".join(steps))))


def value_of(text: str) -> Any:
    with contextlib.suppress(ValueError):
        return json.loads(text)
    return {"none": None, "oversized": OVERSIZED}.get(text, text)


def check(found: Any, expected: str) -> None:
    wanted = value_of(expected)
    assert found == wanted and type(found) is type(wanted), f"got {found!r:.300}"


@dataclass
class Process:
    driver: Driver
    link: Link
    cache: int = field(default_factory=lambda: next(_numbers))


@dataclass
class Loader:
    call: "Call"
    number: int
    keys: list[str] | None
    """Only for a batch."""

    def end(self, op: str, value: Any = None) -> None:
        if self.keys is not None:
            rows = value if isinstance(value, dict) else dict.fromkeys(self.keys, value)
            value = {key: rows[key] for key in self.keys if key in rows}
        self.call.process.driver.send({"within": self.number, "op": op, "args": [value]})


class Call:
    def __init__(self, process: Process, command: Message, source: str | None = None) -> None:
        self.process = process
        self.source = source
        """The result of its loaders, unless the scenario ends them."""
        self.unexpected: list[Loader] = []
        self.running: list[Loader] = []
        self.result: asyncio.Future[Any] = asyncio.Future()
        self.id = process.driver.send({"cache": process.cache, **command}, self._receive)

    def _receive(self, message: Message) -> None:
        if "loader" in message:
            loader = Loader(self, message["loader"], message.get("keys"))
            if self.source is None:
                self.unexpected.append(loader)
            else:
                loader.end("return", value_of(self.source))
        elif not self.result.done():
            self.result.set_result(f"error {message['error']}" if "error" in message else message["result"])


class Run:
    """One run of a scenario, with keys and tags of its own."""

    def __init__(self, drivers: dict[str, Driver], nodes: list[Node]) -> None:
        self._name = f"run{next(_numbers)}"
        self._drivers = drivers
        self._nodes = itertools.cycle(nodes)
        self._processes: dict[str, Process] = {}
        self._calls: dict[str, list[Call]] = {}
        self._last_failure = ""

    def __str__(self) -> str:
        lines = [
            ", ".join(f"{name} is {driver.language}" for name, driver in self._drivers.items()),
            self._last_failure,
        ]
        for name, calls in self._calls.items():
            results = [it.result.result() for it in calls if it.result.done() and not it.result.cancelled()]
            lines.append(f"{name}: results {results!r:.200}, {sum(len(it.unexpected) for it in calls)} new loaders")
        return "\n".join(f"  {line}" for line in lines if line)

    async def execute(self, text: str) -> None:
        for pattern, method in STEPS.items():
            if match := pattern.fullmatch(text):
                return await method(self, *match.groups())
        raise AssertionError("unknown step")

    async def aclose(self) -> None:
        for call in itertools.chain(*self._calls.values()):
            call.source = "none"
            for loader in call.unexpected + call.running:
                loader.end("fail")
        for process in self._processes.values():
            process.link.restore()
        for process in self._processes.values():
            await asyncio.wait([Call(process, {"op": "close"}).result], timeout=PATIENCE)
            process.link.close()

    def _named(self, names: str) -> list[Call]:
        return [call for name in names.split(", ") for call in self._calls[name]]

    def _command(self, text: str) -> Message:
        op, *words = text.split()
        args = [value_of(word) for word in words if "=" not in word]
        options = {name: value_of(value) for name, value in (word.split("=") for word in words if "=" in word)}
        if "tags" in options:
            options["tags"] = [f"{self._name}-{tag}" for tag in options["tags"].split(",")]
        return {"op": op, "args": args, "options": options}

    async def _process(self, name: str) -> Process:
        if name not in self._processes:
            await self.open(name, "open")
        return self._processes[name]

    async def _stats(self, process: Process) -> Any:
        """The answer also shows that the driver has begun all earlier calls."""
        return await Call(process, {"op": "stats"}).result

    async def _redis(self, command: str, key: str, *args: str) -> Any:
        with next(self._nodes).client() as client:
            return await asyncio.to_thread(client.execute_command, command, f"{self._name}:{key}", *args)

    @step(r"([A-Z]): (open.*)")
    async def open(self, name: str, text: str) -> None:
        process = self._processes[name] = Process(self._drivers[name], Link(next(self._nodes).port))
        command = self._command(text)
        args = [await process.link.open(), "".join([self._name, *command["args"]])]
        check(await Call(process, {"op": "open", "args": args, "options": PATIENT | command["options"]}).result, "none")

    @step(r"([A-Z]): (.+?)(?: from (\S+))?(?: -> (.+))?")
    async def call(self, name: str, text: str, source: str | None, expected: str | None) -> None:
        call = Call(await self._process(name), self._command(text), source)
        self._calls.setdefault(name, []).append(call)
        result = await call.result
        if expected:
            check(result, expected)
        else:
            assert not str(result).startswith("error "), result

    @step(r"(\w+) = (?:(\d+) x )?([A-Z]): (.+?)(?: from (\S+))?")
    async def start(self, group: str, count: str | None, name: str, text: str, source: str | None) -> None:
        process = await self._process(name)
        process.link.waits_count = 0
        texts = [text.replace("#", str(index)) for index in range(int(count or 1))]
        self._calls[group] = [Call(process, self._command(it), source) for it in texts]
        await self._stats(process)

    @step(r"(\w+) = inside (\w+): (.+?)(?: from (\S+))?")
    async def start_nested(self, group: str, outer: str, text: str, source: str | None) -> None:
        loaders = [loader for call in self._named(outer) for loader in call.running]
        assert loaders, "no loader is running"
        self._calls[group] = [
            Call(it.call.process, self._command(text) | {"within": it.number}, source) for it in loaders
        ]

    @step(r"eventually (.+)")
    async def eventually(self, text: str) -> None:
        while True:
            try:
                await self.execute(text)
            except AssertionError as error:
                self._last_failure = str(error)
                await asyncio.sleep(POLL_SECONDS)
            else:
                self._last_failure = ""
                return

    @step(r"([\w, ]+) -> (.+)")
    async def results(self, names: str, expected: str) -> None:
        for call in self._named(names):
            check(await call.result, expected)

    @step(r"([\w, ]+) starts? (a|\d+) loaders?(?: for (.+))?")
    async def expect_loaders(self, names: str, count: str, keys: str | None) -> None:
        calls, expected = self._named(names), 1 if count == "a" else int(count)
        while len(loaders := [it for call in calls for it in call.unexpected]) < expected:
            await asyncio.sleep(POLL_SECONDS)
        assert len(loaders) == expected, f"{len(loaders)} have started"
        for loader in loaders:
            assert not keys or sorted(loader.keys or []) == keys.split(), f"its keys are {loader.keys}"
            loader.call.unexpected.remove(loader)
            loader.call.running.append(loader)

    @step(r"no other loader has started")
    async def expect_no_loader(self) -> None:
        for process in self._processes.values():
            await self._stats(process)
        assert not any(call.unexpected for calls in self._calls.values() for call in calls), "one has"

    @step(r"the loaders? of ([\w, ]+?) (return|fail|time)s?(?: out| (\S+))?")
    async def end_loaders(self, names: str, verb: str, value: str | None) -> None:
        calls = self._named(names)
        assert any(call.running for call in calls), "no loader is running"
        for call in calls:
            while call.running:
                call.running.pop().end("time_out" if verb == "time" else verb, value_of(value or "none"))

    @step(r"further loaders of ([\w, ]+) (?:wait|return (\S+))")
    async def set_source(self, names: str, value: str | None) -> None:
        for call in self._named(names):
            call.source = value
            while value and call.unexpected:
                call.unexpected.pop().end("return", value_of(value))

    @step(r"cancel ([\w, ]+)")
    async def cancel(self, names: str) -> None:
        for call in self._named(names):
            await Call(call.process, {"op": "cancel", "args": [call.id]}).result

    @step(r"([A-Z]) waits for the lease")
    async def expect_wait(self, name: str) -> None:
        # Each library polls. The later replies show that it has processed the first.
        while self._processes[name].link.waits_count < 3:
            await asyncio.sleep(POLL_SECONDS)

    @step(r"(hold|cut|restore) the link of ([A-Z])")
    async def change_link(self, action: str, name: str) -> None:
        getattr((await self._process(name)).link, action)()

    @step(r"([A-Z]) (counts .+)")
    async def expect_counts(self, name: str, text: str) -> None:
        stats = await self._stats(self._processes[name])
        assert self._command(text)["options"].items() <= stats.items(), f"got {stats}"

    @step(r"([A-Z]) has (\w+) in its near cache")
    async def fill_near_cache(self, name: str, key: str) -> None:
        process = self._processes[name]
        before = (await self._stats(process))["near_hits"]
        while (await self._stats(process))["near_hits"] == before:
            await Call(process, self._command(f"get {key}")).result

    @step(r"(\d+) ms pass")
    async def sleep(self, time_ms: str) -> None:
        await asyncio.sleep(int(time_ms) / 1000)

    @step(r"(\w+) expires in (\d+) to (\d+) minutes")
    async def expect_lifetime(self, key: str, least: str, most: str) -> None:
        reply = await self._redis("HOARD.GET", key)
        assert len(reply) > 1 and int(least) <= reply[-1] / 60_000 <= int(most), f"got {reply}"

    @step(r"another program writes (\w+)")
    async def write_text(self, key: str) -> None:
        await self._redis("SET", key, "plain text")

    @step(r"([A-Z]) and ([A-Z]) use different worker ids")
    async def check_worker_ids(self, first: str, second: str) -> None:
        numbers = []
        for name in first, second, first:
            [text] = await Call(await self._process(name), self._command("ids 1")).result
            numbers.append((int(text) >> 12) % 1024)
        # On a busy machine, the first may lose its worker id to the second.
        assert len(set(numbers)) > 1, f"got {numbers}"

    @step(r"the ids of ([\w, ]+) (differ|increase)")
    async def check_ids(self, names: str, relation: str) -> None:
        results = [await call.result for call in self._named(names)]
        assert all(it and isinstance(it, list) for it in results), "a call has failed"
        ids = [int(text) for result in results for text in result]
        assert len(set(ids)) == len(ids), "an id was repeated"
        assert abs(ID_EPOCH + (ids[0] >> 22) / 1000 - time.time()) < 3600, "an id does not have its time"
        assert relation == "differ" or ids == sorted(ids), "an id is lower than an earlier one"
