"""The driver of `Cache` (argument `threads`) and `AsyncCache` (`asyncio`). ../README.md has the protocol."""

import asyncio
import inspect
import itertools
import json
import queue
import sys
import threading
from contextvars import ContextVar
from typing import Any

import scatterhoard
from scatterhoard import ids

Command = dict[str, Any]
IS_ASYNC = sys.argv[1] == "asyncio"
COUNTS = (
    "near_hits cluster_hits misses loads load_failures degraded_loads pending_invalidations verifications mismatches"
)

caches: dict[int, Any] = {}
addresses: dict[int, list[str]] = {}
generators: dict[int, Any] = {}
functions: dict[int, Any] = {}
current_call = ContextVar[Command]("current_call")
tasks: dict[int, asyncio.Task[None]] = {}
inboxes: dict[int, Any] = {}
numbers = itertools.count()
output = threading.Lock()


class SourceError(Exception):
    pass


ERRORS = {
    SourceError: "source",
    TimeoutError: "source",
    asyncio.CancelledError: "cancelled",
    scatterhoard.Unavailable: "unavailable",
}


def send(command: Command, **message: Any) -> None:
    with output:
        print(json.dumps({"id": command["id"], **message}, default=lambda _: "uncacheable"), flush=True)


async def done(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


def block_on(coroutine: Any) -> Any:
    """With threads, nothing suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value


async def load(call: Command, keys: list[str] | None = None) -> Any:
    number = next(numbers)
    # The library would take a wait for a `Queue` for an exhausted pool, and start further loaders.
    inbox: Any = asyncio.StreamReader(limit=1 << 20) if IS_ASYNC else queue.SimpleQueue()
    inboxes[number] = inbox.feed_data if IS_ASYNC else inbox.put
    send(call, loader=number, keys=keys)
    while True:
        match json.loads(await inbox.readline() if IS_ASYNC else inbox.get()):
            case {"op": "return", "args": [value]}:
                return object() if value == "uncacheable" else value
            case {"op": "fail"}:
                raise SourceError
            case {"op": "time_out"}:
                raise TimeoutError("canceling statement due to statement timeout")
            case nested:
                await answer(nested)


def function_of(command: Command, options: dict[str, Any]) -> Any:
    """Returns the function of a cache, which has the options of its first call. It finds its caller in the context."""

    async def in_task(_argument: Any) -> Any:
        return await load(current_call.get())

    def in_thread(_argument: Any) -> Any:
        return block_on(load(current_call.get()))

    if command["cache"] not in functions:
        refresh = scatterhoard.Refresh(options.pop("every"), options.pop("idle")) if "every" in options else None
        decorate = caches[command["cache"]].cached(name="f", refresh=refresh, **options)
        functions[command["cache"]] = decorate(in_task if IS_ASYNC else in_thread)
    return functions[command["cache"]]


async def execute(command: Command) -> Any:
    def loader(*keys: Any) -> Any:
        return load(command, *keys) if IS_ASYNC else block_on(load(command, *keys))

    cache: Any = caches.get(command["cache"])
    args = command["args"]
    options = {
        name.removesuffix("_ms"): value / 1000 if name.endswith("_ms") else value
        for name, value in command["options"].items()
    }
    match command["op"]:
        case "open":
            addresses[command["cache"]] = args
            caches[command["cache"]] = (scatterhoard.AsyncCache if IS_ASYNC else scatterhoard.Cache)(*args, **options)
        case "close":
            await done(cache.aclose() if IS_ASYNC else cache.close())
        case "cancel":
            tasks[args[0]].cancel()
        case "load":
            return await done(cache.get_or_load(*args, loader, **options))
        case "load_many":
            return list(map((await done(cache.get_or_load_many(args, loader, **options))).get, args))
        case "load_refreshed":
            refresh = scatterhoard.Refresh(options.pop("every"), options.pop("idle"))
            return await done(cache.get_or_load_refreshed(*args, refresh, loader, **options))
        case "call":
            current_call.set(command)
            return await done(function_of(command, options)(*args))
        case "invalidate_call":
            return await done(function_of(command, options).invalidate(*args))
        case "stop_refreshing_call":
            function_of(command, options).stop_refreshing(*args)
        case "get_result":
            return await done(cache.get(f'f:"{args[0]}"'))
        case "set_result":
            await done(cache.set(f'f:"{args[0]}"', args[1]))
        case "get_many":
            return list(map((await done(cache.get_many(args))).get, args))
        case "invalidate":
            await done(cache.invalidate_tag(*options["tags"]))
        case "ids":
            if command["cache"] not in generators:
                kind = ids.AsyncIdGenerator if IS_ASYNC else ids.IdGenerator
                generators[command["cache"]] = kind(*addresses[command["cache"]], lease=1, preferred=0, timeout=60)
            return [str(await done(generators[command["cache"]].next())) for _ in range(*args)]
        case "close_ids":
            generator = generators.pop(command["cache"])
            await done(generator.aclose() if IS_ASYNC else generator.close())
        case "stats":
            stats = cache.stats()
            return {name: getattr(stats, name, None) for name in COUNTS.split()}
        case method:
            return await done(getattr(cache, method)(*args, **options))


async def answer(command: Command) -> None:
    try:
        send(command, result=await execute(command))
    except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - the scenario judges it
        send(command, error=next((name for kind, name in ERRORS.items() if isinstance(error, kind)), repr(error)))


def dispatch(line: str) -> None:
    command = json.loads(line)
    if "within" in command:
        inboxes[command["within"]](line.encode())
    elif IS_ASYNC:
        tasks[command["id"]] = asyncio.create_task(answer(command))
    else:
        threading.Thread(target=block_on, args=[answer(command)], daemon=True).start()


if IS_ASYNC:
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    for line in sys.stdin:
        loop.call_soon_threadsafe(dispatch, line)
else:
    # A new thread then runs until it blocks, so calls begin in the order of their commands.
    sys.setswitchinterval(60)
    for line in sys.stdin:
        dispatch(line)
