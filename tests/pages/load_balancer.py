"""Runs the configuration of docs/operate/load-balancers.md on HAProxy, through a kill and a rolling restart.

Clients increase counters all the time. After each step, they must reach the leader again, and no acknowledged increment
may be lost. The variables are those of run.py.
"""

import re
import socket
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path

from nodes import HOARD, HTTP, PATIENCE, PEER, Process, until, wait_until_ready
from run import BLOCK, PORT, ROOT, adapt

HOSTS = ["127.0.0.5", "127.0.0.6", "127.0.0.7"]
BALANCER = ("127.0.0.10", PORT)


def start_node(folder, host):
    command = [HOARD, "node", "--standalone", "--any-key", f"{host}:{PORT}", "--state-dir", "."]
    command += ["--join", ",".join(f"{it}:{PORT + PEER}" for it in HOSTS)]
    return Process(folder / host, command, f"{host}:{PORT + HTTP}", {})


def forwarded_count(node):
    found = re.search(rb"^hoard_forwarded_commands_total (\d+)", node.http("/metrics"), re.MULTILINE)
    return int(found[1]) if found else 0


class Client(threading.Thread):
    """Keeps its connection until that is closed, as a pool does."""

    def __init__(self, number):
        super().__init__(daemon=True)
        self._key = b"counter:%d" % number
        self.acknowledged = 0
        self.lost = []
        self.start()

    def run(self):
        while True:
            with suppress(OSError), socket.create_connection(BALANCER, PATIENCE) as connection:
                self._count(connection)
            time.sleep(0.02)

    def _count(self, connection):
        with connection.makefile("rb") as replies:
            while True:
                connection.sendall(b"INCR %b\r\n" % self._key)
                if not (reply := replies.readline()).endswith(b"\n"):
                    return
                if reply.startswith(b":"):
                    if int(reply[1:]) <= self.acknowledged:
                        self.lost.append((self.acknowledged, reply))
                    self.acknowledged = int(reply[1:])
                time.sleep(0.005)


def wait_for_direct_clients(step, nodes, clients):
    def is_direct():
        forwarded = [forwarded_count(node) for node in nodes]
        targets = [client.acknowledged + 50 for client in clients]
        pairs = list(zip(clients, targets, strict=True))
        until(lambda: all(client.acknowledged >= target for client, target in pairs))
        return forwarded == [forwarded_count(node) for node in nodes]

    until(is_direct)
    assert not any(client.lost for client in clients), [client.lost for client in clients]
    print(f"all clients reach the leader {step}", flush=True)


def check(folder, stack):
    page = adapt((ROOT / "docs/operate/load-balancers.md").read_text())
    (configuration,) = (text for name, _, text in BLOCK.findall(page) if name == "haproxy.cfg")
    (folder / "haproxy.cfg").write_text(configuration)
    # HAProxy may start first.
    haproxy = stack.enter_context(subprocess.Popen(["/usr/sbin/haproxy", "-q", "-f", folder / "haproxy.cfg"]))
    stack.callback(haproxy.kill)
    nodes = [stack.enter_context(start_node(folder, host)) for host in HOSTS]
    clients = [Client(number) for number in range(6)]
    wait_until_ready(nodes, "/ready?cluster")
    wait_for_direct_clients("after the start", nodes, clients)

    leader = until(lambda: next((node for node in nodes if node.is_ready("/ready?leader=0")), None))
    leader.kill()
    wait_for_direct_clients("after it was killed", [it for it in nodes if it is not leader], clients)
    leader.start()
    wait_until_ready(nodes, "/ready?cluster")
    for number, node in enumerate(nodes, 1):
        node.stop()
        node.start()
        wait_until_ready(nodes, "/ready?cluster")
        wait_for_direct_clients(f"after the restart of node {number}", nodes, clients)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="hoard-haproxy-") as temporary, ExitStack() as cleanups:
        check(Path(temporary), cleanups)
