"""Runs a typical load on nodes of the binary HOARD, for the profile of scripts/pgo.

LLVM optimizes code for size if the training never runs it, and inlines most where the counts are highest. So the
training sends every command on data, but mostly GET, SET, transactions and scripts. It fails on an unexpected error
reply, and if it has not sent a command on data that the node lists. It uses no load of a benchmark.
"""

import argparse
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/launch/python"))

import application_episodes
import collection_episodes
import string_episodes
from clusters import Cluster, create_certificate, running
from connection import Command, Connection, Endpoint, TrainingError, as_map, sent_names
from load import BULK, CONCURRENT, MEDIUM, PIPELINED, SINGLE, SMALL, Load, Target
from scope import Commands, Scope

# The commands of these ACL categories must be sent, and so must all extensions.
DATA_CATEGORIES = {b"@read", b"@write", b"@keyspace", b"@pubsub", b"@scripting", b"@transaction", b"@blocking"}
UNTRAINED = {
    # Between nodes, where forwarding causes them.
    *("HOARD.EXEC", "HOARD.ROUTE", "HOARD.WATCH"),
    # These need hoard-writer.
    *("HOARD.PENDING", "HOARD.PENDING.READ", "HOARD.WRITTEN"),
    # Migrations, which consist of DUMP and RESTORE.
    *("HOARD.EXPORT", "MIGRATE", "RESTORE-ASKING"),
    # The first is a picture, and the second always fails.
    *("LOLWUT", "SWAPDB"),
}
USER = "ACL SETUSER app on >training ~* &* +@all -@admin +config|get +client|list"


@dataclass(frozen=True)
class Run:
    binary: Path
    folder: Path
    random: Random
    scale: float


def call(endpoint: Endpoint, *commands: Command) -> None:
    with Connection(endpoint) as client:
        client.call(*commands)


def prepare(load: Load, endpoints: list[Endpoint]) -> None:
    for endpoint in endpoints:
        load.retry(partial(call, endpoint, *application_episodes.PREPARATION))


def one_node(run: Run) -> None:
    with running(run.binary, run.folder / "one", 1, ["--standalone"]) as cluster:
        load = Load(cluster, run.random, run.scale)
        endpoint = Endpoint(cluster.nodes[0].port)
        prepare(load, [endpoint])
        load.applications(Target(endpoint, is_unsharded=True), 4)
        load.lone_requests(Target(endpoint), 3)
        load.families(Target(endpoint, is_unsharded=True), 4)
        load.conversations(endpoint, endpoint, 2)
        call(endpoint, "KEYS page:1*", "HOARD.TOPKEYS", "HOARD.SAMPLE 100", "SET moved 1", "MOVE moved 1", "FLUSHDB", "FLUSHALL")
        check_coverage(load, endpoint)


def check_coverage(load: Load, endpoint: Endpoint) -> None:
    # At a small scale, chance may have left out an episode, or a branch of one.
    load.run(Target(endpoint), BULK, application_episodes.EPISODES * 30, SMALL)
    load.run(Target(endpoint), BULK, string_episodes.EPISODES + collection_episodes.EPISODES, MEDIUM)
    with Connection(endpoint) as client:
        categories = {row[0].decode().upper(): set(row[6]) for row in client.call("COMMAND")}
    wanted = {name for name, its in categories.items() if "." in name or its & DATA_CATEGORIES}
    if missing := wanted - sent_names - UNTRAINED:
        raise TrainingError(f"add these commands to an episode in packaging/training: {' '.join(sorted(missing))}")


def large_pages(s: Scope) -> Commands:
    for _ in range(5):
        yield from (f"SET {s.shared_key('page')} {s.text(200 + s.below(4000))} EX 600", f"GET {s.shared_key('page')}")


def full_cache(run: Run) -> None:
    """One node with two threads that evicts, compresses and defragments."""
    flags = ["--standalone", "--threads=2", "--maxmemory=12mb", "--activedefrag=yes"]
    with running(run.binary, run.folder / "full", 1, flags) as cluster:
        load = Load(cluster, run.random, run.scale)
        endpoint = Endpoint(cluster.nodes[0].port)
        for policy, compression in (
            ("allkeys-lru", "no"),
            ("allkeys-lfu", "no"),
            ("volatile-ttl", "no"),
            ("allkeys-adaptive", "no"),
            ("allkeys-lru", "zstd"),
            ("allkeys-adaptive", "dictionary"),
        ):
            call(endpoint, f"CONFIG SET maxmemory-policy {policy}", f"CONFIG SET compression {compression}")
            load.run(Target(endpoint), PIPELINED, [large_pages, application_episodes.reads] * load.scaled(2500), SMALL)
            load.run(Target(endpoint), CONCURRENT, [large_pages] * load.scaled(300), SMALL)


def by_role(cluster: Cluster) -> list[Endpoint]:
    """Returns the endpoints of the unsharded database 1, with its leader first."""
    endpoints = {node.name: Endpoint(node.port, ("SELECT 1",)) for node in cluster.nodes}
    with Connection(endpoints["n1"]) as client:
        leader = as_map(client.call("SET leader 1", "HOARD.INSPECT leader"))[b"leader"].decode()
    return [endpoints.pop(leader), *endpoints.values()]


def three_nodes(run: Run) -> None:
    with running(run.binary, run.folder / "three", 3, []) as cluster:
        load = Load(cluster, run.random, run.scale)
        sharded = [Endpoint(node.port) for node in cluster.nodes]
        prepare(load, sharded)
        leader, follower, other = load.retry(lambda: by_role(cluster))
        load.run(Target(leader), SINGLE, [application_episodes.writes] * load.scaled(700), SMALL)
        # First in the default order, without MSET. Then as a cache of independent keys.
        ordered = [application_episodes.reads, application_episodes.writes, application_episodes.objects]
        load.run(Target(sharded[0]), PIPELINED, ordered * load.scaled(60), SMALL)
        load.retry(lambda: call(sharded[0], "CONFIG SET divide-plain-multi yes"))
        replica = replace(other, greeting=(*other.greeting, "CLIENT NEAR REPLICA"))
        for endpoint, amount in (leader, 3.0), (follower, 2.0), (replica, 1.0), (sharded[0], 0.5):
            load.lone_requests(Target(endpoint), amount)
        for target, amount in (
            (Target(leader, is_unsharded=True), 1),
            (Target(follower, is_unsharded=True), 0.5),
            (Target(replica, is_unsharded=True), 0.2),
            (Target(sharded[0]), 0.4),
            *((Target(Endpoint(node.cluster_port), is_routed=True), 0.15) for node in cluster.nodes),
        ):
            load.applications(target, amount)
            load.families(target, amount / 4)
        load.conversations(leader, follower, 0.3)
        load.conversations(other, leader, 0.2)
        load.conversations(sharded[1], sharded[2], 0.4)


def files_and_tls(run: Run) -> None:
    """Nodes with data folders, encryption and a user. The first restarts from its files, and sends snapshots."""
    flags, tls = create_certificate(run.folder)
    flags += ["--data-dir=data", "--fsync=everysec", "--maxmemory-policy=allkeys-lru", "--divide-plain-multi=yes"]
    with running(run.binary, run.folder / "files", 1, flags) as cluster:
        load = Load(cluster, run.random, run.scale)
        admin = Endpoint(cluster.nodes[0].port, tls=tls)
        user = Endpoint(admin.port, ("AUTH app training",), tls)
        load.retry(lambda: call(admin, USER))
        prepare(load, [admin])
        load.families(Target(user), 0.3)
        load.retry(lambda: call(admin, "SAVE"))
        load.applications(Target(user), 0.4)
        cluster.restart()
        cluster.add(2)
        cluster.wait_until_ready()
        admins = [Endpoint(node.port, tls=tls) for node in cluster.nodes]
        prepare(load, admins)
        load.applications(Target(user), 0.4)
        load.conversations(user, admins[1], 0.1)
        load.retry(lambda: call(admin, "SAVE"))
        for endpoint in admins:
            call(endpoint, "CONFIG SET maxmemory 16mb")
        load.run(Target(user), PIPELINED, [large_pages] * load.scaled(2000), SMALL)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("hoard", metavar="HOARD", type=Path, help="path of the binary")
    parser.add_argument("--scale", type=float, default=1, help="factor for the number of commands (default 1)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the commands (default 1)")
    arguments = parser.parse_args()
    if not 0 < arguments.scale <= 100:
        parser.error("--scale must be above 0, and at most 100")
    # As an exception, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with tempfile.TemporaryDirectory(prefix="hoard-training-") as folder:
        run = Run(arguments.hoard.resolve(), Path(folder), Random(arguments.seed), arguments.scale)
        for stage in (one_node, full_cache, three_nodes, files_and_tls):
            began = time.monotonic()
            try:
                stage(run)
            except (TrainingError, AssertionError, OSError, subprocess.TimeoutExpired) as error:
                sys.exit("\n".join([f"training: {stage.__name__}: {error}", *getattr(error, "__notes__", [])]))
            print(f"training: {stage.__name__} took {time.monotonic() - began:.0f} s", file=sys.stderr)


if __name__ == "__main__":
    main()
