"""Repeats equal cycles of activity on three nodes and hoard-writer, until their memory, files and threads are level.

It fails if they are not level in any window of cycles, up to a limit. A slow machine only takes longer.
HOARD_BIN, HOARD_WRITER_BIN and HOARD_CHAOS_BIN are the paths of the programs.
"""

import argparse
import os
import signal
import sys
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from random import Random

from activities import ACTIVITIES, Site, clean_up
from growth import NODE_VARIABLES, History, Process, node_bytes
from load import Load
from servers import Cluster, DirectCluster, Relay
from table import DATABASES, Table
from train import call, prepare

WINDOWS_COUNT_MAX = 3
# Elections are not the subject of this test, and a busy machine causes many.
ATTEMPTS_MAX = 60
FLAGS = ["--write-timeout=30s", "--divide-plain-multi=yes"]
# The default would take millions of missing keys to reach.
TRACKING_LIMIT = "CONFIG SET tracking-table-max-keys 200"


def start(stack: ExitStack, options: argparse.Namespace) -> Site:
    os.environ.update(NODE_VARIABLES)
    if options.delay:
        cluster = stack.enter_context(closing(Cluster(options.out, *FLAGS)))
        for relay in cluster.relays:
            relay.delay = options.delay / 1000
        # The nodes give cluster clients the address of the relays.
        for node in cluster.nodes:
            stack.enter_context(closing(Relay(("127.0.0.2", node.cluster_port), node.cluster_port)))
    else:
        cluster = stack.enter_context(closing(DirectCluster(options.out, *FLAGS, "--data-dir=data", "--fsync=everysec")))
    cluster.wait_until_ready()
    urls = [it.url() for it in cluster.nodes]
    table = Table(stack, options.database, urls, options.out) if "rows" in options.only else None
    return Site(cluster, Load(cluster, Random(options.seed), 1, ATTEMPTS_MAX), table)


def restart_last_node(cluster: Cluster, stop: signal.Signals) -> None:
    node = cluster.nodes[-1]
    node.stop(stop)
    node.start()
    cluster.wait_until_ready()


def run_cycle(site: Site, options: argparse.Namespace, number: int) -> None:
    if options.restarts:
        restart_last_node(site.cluster, signal.SIGKILL if number % 2 else signal.SIGTERM)
    prepare(site.load, site.endpoints())
    for endpoint in site.endpoints():
        site.load.retry(partial(call, endpoint, TRACKING_LIMIT))
    for name in options.only:
        ACTIVITIES[name](site)
    clean_up(site)
    for relay in site.cluster.relays:
        relay.requests.clear()


def soak(site: Site, options: argparse.Namespace) -> History:
    nodes = list(zip(site.cluster.nodes, site.endpoints(), strict=True))[: -1 if options.restarts else None]
    allowance = options.allowance << 10
    processes = [Process(it.name, it.process.pid, partial(node_bytes, endpoint), allowance) for it, endpoint in nodes]
    if site.table:
        processes.append(site.table.writer)
    history = History(options.window)
    # This one creates databases, connections and buffers.
    run_cycle(site, options, 0)
    for number in range(1, WINDOWS_COUNT_MAX * options.window + 1):
        run_cycle(site, options, number)
        history.record(processes)
        if number >= options.window and not history.growing():
            break
    print(f"after {number} cycles:", *map(history.describe, history.series), sep="\n  ")
    return history


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=Path, required=True, help="a new folder for the logs and the data")
    parser.add_argument("--window", type=int, default=8, help="cycles that must be level, at least 4 (default 8)")
    parser.add_argument("--allowance", type=int, default=128, help="KiB of noise in a node's memory (default 128)")
    parser.add_argument("--delay", type=float, default=0, help="milliseconds on each link between nodes (default 0)")
    parser.add_argument("--restarts", action="store_true", help="restart one node in each cycle, and watch the others")
    parser.add_argument("--database", choices=DATABASES, default="sqlite", help="that of hoard-writer (default sqlite)")
    parser.add_argument("--only", nargs="+", choices=ACTIVITIES, default=ACTIVITIES, help="activities (default all)")
    parser.add_argument("--seed", type=int, default=1, help="seed of the commands (default 1)")
    options = parser.parse_args()
    if options.window < 4:
        parser.error("--window must be at least 4")
    options.out = options.out.resolve()
    options.out.mkdir(parents=True)
    # As an exception, so that the processes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        history = soak(start(stack, options), options)
    if growing := history.growing():
        sys.exit("\n  ".join(["soak: these keep growing:", *map(history.describe, growing)]))


main()
