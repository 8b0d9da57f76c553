"""The library reads at the leader, also in a database with `--replica-reads`."""

import contextlib
import re

from conftest import PATIENT
from nodes import join_flag, wait_until_ready
from servers import PORT, Node

from scatterhoard.django import ScatterhoardCache


def replica_reads_count(nodes):
    """The reads whose clients have accepted a follower, whether or not it has answered."""
    pages = b"".join(node.http("/metrics") for node in nodes)
    return sum(map(int, re.findall(rb"(?m)^hoard_replica_reads_\S+ (\d+)$", pages)))


def test_a_lock_is_read_at_the_leader_through_every_node(tmp_path):
    with contextlib.ExitStack() as stack:
        flags = [join_flag(range(PORT + 4, PORT + 7)), "--replica-reads", "1"]
        nodes = [stack.enter_context(Node(tmp_path, offset, *flags)) for offset in (4, 5, 6)]
        wait_until_ready(nodes)

        for node in nodes:
            cache = ScatterhoardCache(node.url(1), {"OPTIONS": {"near_bytes": 0, **PATIENT}})
            with cache.lock("job", timeout=600) as lock:
                assert lock.locked() and lock.owned()
        assert replica_reads_count(nodes) == 0

        for node in nodes:
            with node.client(1) as client:
                client.get("job")
        assert replica_reads_count(nodes) > 0
