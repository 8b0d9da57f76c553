"""Compares hoard for ARM64, under qemu, with hoard for x86-64: replies, data folders, and a cluster of both.

The commands and the client are those of packaging/training, which must be in PYTHONPATH with tests/launch/python.
QEMU_LD_PREFIX is the folder with the C library of ARM64.
"""

import argparse
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import Any, TypeVar

import collection_episodes
import string_episodes
from connection import Command, Connection, Endpoint, TransientError, as_map
from nodes import ANY_KEY, Node, join_flag, stop_all, until
from scope import Scope

T = TypeVar("T")

# An emulated node without optimizations is several hundred times slower than a release.
WAIT_SECONDS_MAX = 600
PATIENT_FLAGS = ["--script-timeout=60s", "--write-timeout=30s"]

EPISODES = [
    episode
    for episode in string_episodes.EPISODES + collection_episodes.EPISODES
    if episode not in (string_episodes.expiry, collection_episodes.expiring_fields)
]
# Two nodes for x86-64 differ in these, too: they depend on the clock, on chance, or on the seed of a hash table.
VARYING = re.compile(r"(.RAND\w+|SPOP|.SCAN|XINFO|XPENDING|MEMORY|HOARD.INSPECT) |XADD .* \* ")
UNORDERED = re.compile(r"(HGETALL|HKEYS|HVALS|SMEMBERS|SINTER|SUNION|SDIFF) ")

# Each expression is evaluated for each number as x. The sign of `0/0` depends on the CPU, so it is cleared.
LUA_NUMBERS = (
    "0.1, -1, -2.9, 1e9 + 0.5, 2^31, -2^31 - 1, 2^32 + 65, 2^53, 2^63, 2^63 + 2048, 2^64, -2^64, 1/0, -1/0, math.abs(0/0)"
)
LUA_EXPRESSIONS = [
    *("1 % x", "x % 0.1", "(x * 1103515245 + 12345) % 2147483647", "x * 0.1 + 0.3", "math.fmod(x, 7)", "math.floor(x)"),
    *(f"string.format('%{kind}', x)" for kind in "cdiouxX"),
    *("string.sub('abc', 1, x)", "string.sub('abc', x)", "string.byte('abc', x)", "string.find('abc', 'c', x)"),
    *("select(x, 1, 2)", "({1, 2})[x]", "table.concat({1, 2}, ',', 1, x)", "math.ldexp(1, x)", "tonumber('7', x)"),
    *("bit.tobit(x)", "bit.tohex(x)", "bit.lshift(1, x)", "struct.pack('>i8', x)", "struct.pack('<I4', x)"),
    *("cmsgpack.pack(x)", "cjson.encode(x)", "'\\200' < 'a'", "string.format('%q', '\\200\\0')"),
]
LUA_SCRIPT = """
local results = {}
for i, x in ipairs({%s}) do
  local _, result = pcall(function() return %s end)
  if result ~= result then result = 'NaN' end
  results[i] = type(result) == 'number' and {string.format('%%.17g', result), result} or result or 'nothing'
end
return results"""

READS = {
    b"string": "GET {}",
    b"hash": "HGETALL {}",
    b"list": "LRANGE {} 0 -1",
    b"set": "SMEMBERS {}",
    b"zset": "ZRANGE {} 0 -1 WITHSCORES",
    b"stream": "XRANGE {} - +",
    # A Bloom filter cannot be dumped.
    b"MBbloom--": "BF.MEXISTS {} " + " ".join(f"{it} item:{it} user:{it}:seen" for it in range(100)),
}


@dataclass(frozen=True)
class Setup:
    x86: list[str]
    arm: list[str]
    port: int
    out: Path

    def node(self, program: list[str], number: int, folder: str, *flags: str) -> Node:
        """Starts a node whose keys are all in one partition, and does not wait for it."""
        port = self.port + number
        own = ["--standalone", "--data-dir=data", f"--any-key=127.0.0.1:{port + ANY_KEY}", *PATIENT_FLAGS]
        return Node(self.out / folder, port, *own, *flags, program=program)


def retry(node: Node, action: Callable[[Connection], T]) -> T:
    """Repeats the action from its start: slow nodes give their leadership away, and are then unavailable for a while."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            with Connection(Endpoint(node.port)) as client:
                return action(client)
        except (TransientError, ConnectionRefusedError):
            if time.monotonic() > deadline or node.process.poll() is not None:
                raise
            time.sleep(0.5)


def wait_until_ready(*nodes: Node) -> None:
    """Checks the whole cluster. A restarted node serves clients before its replicas vote, and a kill would then end the quorum."""
    until(lambda: all(node.is_ready("/ready?cluster") for node in nodes), WAIT_SECONDS_MAX, pause_seconds=0.5)


def episodes(tag: str, sizes: list[int]) -> Iterator[list[Command]]:
    """Each episode begins by replacing its keys, so it can be repeated."""
    for episode, size in product(EPISODES, sizes):
        name = f"{tag}-{episode.__name__}-{size}"
        commands = episode(Scope(Random(name), name, size, needs_one_slot=False))
        yield [it for it in commands if not (isinstance(it, str) and VARYING.match(it))]


def replies(commands: list[Command], client: Connection) -> list[Any]:
    client.send(commands)
    found = [client.read() for _ in commands]
    return [sorted(it) if UNORDERED.match(str(command)) else it for command, it in zip(commands, found, strict=True)]


def contents(client: Connection) -> dict[bytes, Any]:
    keys = sorted(client.call("KEYS *"))
    kinds = replies([f"TYPE {key.decode()}" for key in keys], client)
    reads: list[Command] = [READS[kind].format(key.decode()) for key, kind in zip(keys, kinds, strict=True)]
    client.send(reads)
    values = [client.read() for _ in reads]
    canonical: dict[bytes, Callable[[Any], Any]] = {b"hash": as_map, b"set": sorted}
    return {
        key: canonical[kind](value) if kind in canonical else value
        for key, kind, value in zip(keys, kinds, values, strict=True)
    }


def check_replies(series: list[list[Command]], reference: Node, node: Node) -> None:
    differences = []
    for commands in series:
        expected = retry(reference, partial(replies, commands))
        found = retry(node, partial(replies, commands))
        differences += [it for it in zip(commands, expected, found, strict=True) if it[1] != it[2]]
    for command, right, wrong in differences:
        print(f"{command!r:.500}\n  x86-64: {right!r:.1000}\n  found:  {wrong!r:.1000}")
    if differences:
        sys.exit(f"{len(differences)} replies differ")
    print(f"{sum(map(len, series))} replies are equal", flush=True)


def check_contents(when: str, expected: dict[bytes, Any], node: Node) -> None:
    found = retry(node, contents)
    if not expected or found != expected:
        sys.exit(f"{when}, these keys differ: {[it for it in expected | found if expected.get(it) != found.get(it)]}")
    print(f"{len(found)} keys are equal {when}", flush=True)


def large_pages(setup: Setup) -> None:
    for page_bytes in (16 << 10, 64 << 10):
        subprocess.run([setup.arm[0], "-p", str(page_bytes), *setup.arm[1:], "version"], check=True)


def single_nodes(setup: Setup) -> None:
    """Equal commands, and then each program opens the folder of the other: after a kill, and after a stop."""
    with setup.node(setup.x86, 0, "a") as x86, setup.node(setup.arm, 1, "b") as arm:
        wait_until_ready(x86, arm)
        check_replies([[("EVAL", LUA_SCRIPT % (LUA_NUMBERS, it), "0")] for it in LUA_EXPRESSIONS], x86, arm)
        # The encodings of collections change with their size.
        check_replies(list(episodes("single", [5, 60, 700])), x86, arm)
        expected = retry(x86, contents)
        check_contents("on ARM64", expected, arm)
    for when, first, second in (("after a kill", setup.arm, setup.x86), ("after a stop", setup.x86, setup.arm)):
        with setup.node(first, 0, "a") as a, setup.node(second, 1, "b") as b:
            for node in (a, b):
                wait_until_ready(node)
                check_contents(f"in the folder {node.name} of the other program, {when}", expected, node)
                stop_all([node], WAIT_SECONDS_MAX)


def leader_name(client: Connection) -> str:
    key = client.call("RANDOMKEY")
    return str(as_map(client.call(("HOARD.INSPECT", key)))[b"leader"].decode())


def mixed_cluster(setup: Setup) -> None:
    """Without the one node for x86-64, an emulated node must lead. That is killed in turn."""
    flags = ["--min-replicas=2", join_flag(range(setup.port, setup.port + 3))]
    with ExitStack() as stack:
        reference = stack.enter_context(setup.node(setup.x86, 3, "reference"))
        programs = enumerate([setup.x86, setup.arm, setup.arm])
        x86, *arm = (stack.enter_context(setup.node(it, number, f"n{number}", *flags)) for number, it in programs)
        wait_until_ready(reference, x86, *arm)
        check_replies(list(episodes("all", [20])), reference, x86)
        x86.kill()
        check_contents("without the node for x86-64", retry(reference, contents), arm[0])
        check_replies(list(episodes("arm", [20])), reference, arm[0])
        x86.start()
        wait_until_ready(x86)
        leader = retry(x86, leader_name)
        next((it for it in arm if it.name == leader), arm[0]).kill()
        killed = "follower" if leader == x86.name else "leader"
        check_contents(f"after a kill of an emulated {killed}", retry(reference, contents), x86)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("x86", type=Path)
    parser.add_argument("arm", type=Path)
    parser.add_argument("--port", type=int, required=True, help="the first of four cluster ports")
    parser.add_argument("--out", type=Path, required=True, help="a new folder for data and logs")
    args = parser.parse_args()
    setup = Setup([str(args.x86.resolve())], ["qemu-aarch64", str(args.arm.resolve())], args.port, args.out)
    large_pages(setup)
    single_nodes(setup)
    mixed_cluster(setup)


if __name__ == "__main__":
    main()
