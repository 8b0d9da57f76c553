"""Real nodes for the tests, and relays that can cut their connections.

`HOARD_TEST_PORT` is the first of ten free ports; nodes also use those that are 1000, 2000 and 10000 higher, and workers
those that are 3000 higher. tests/launch/python must be in the path.
"""

import contextlib
import json
import os
import socket
import threading
import time
from pathlib import Path

import nodes
import redis
from nodes import PATIENCE, PEER, join_flag, until

ROOT = Path(__file__).resolve().parents[3]
PORT = int(os.environ.get("HOARD_TEST_PORT", "21001"))


def start_thread(target, *args):
    thread = threading.Thread(target=target, args=args, daemon=True)
    thread.start()
    return thread


def is_listening(port):
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False


class Node(nodes.Node):
    def __init__(self, folder, offset, *flags):
        if not any(str(it).startswith("--join") for it in flags):
            # Otherwise it would keep its keys across a restart.
            flags += "--fsync", "off"
        super().__init__(folder / f"n{offset}", PORT + offset, *flags)

    def url(self, database=0):
        return f"redis://127.0.0.1:{self.port}/{database}"

    def client(self, database=0, timeout=PATIENCE):
        return redis.Redis("127.0.0.1", self.port, database, socket_timeout=timeout, protocol=3, retry=None)


class Relay:
    """Forwards TCP. While `is_cut(source port)` is true, the bytes of a connection wait."""

    def __init__(self, address, target_port):
        self.url = f"redis://{address[0]}:{address[1]}"
        self._changed = threading.Event()
        self.is_cut = lambda _: False
        self.requests = bytearray()
        self.hold_after = None
        """While the requests contain these bytes, replies wait."""
        self.delay = 0
        """Seconds for which each piece of a stream waits, in each direction."""
        self._target = ("127.0.0.1", target_port)
        self._address = address
        self.open()

    @property
    def is_cut(self):
        return self._is_cut

    @is_cut.setter
    def is_cut(self, rule):
        self._is_cut = rule
        self._wake()

    def open(self):
        self._sockets = [socket.create_server(self._address)]
        self._is_closed = False
        start_thread(self._accept)

    def drop_connections(self):
        for end in self._sockets[1:]:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self):
        self._is_closed = True
        self._wake()
        for end in self._sockets:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
            end.close()

    def _wake(self):
        changed, self._changed = self._changed, threading.Event()
        changed.set()

    def _holds_replies(self):
        return (part := self.hold_after) and part in self.requests

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, (_, source) = self._sockets[0].accept()
                try:
                    server = socket.create_connection(self._target)
                except OSError:
                    client.close()
                    continue
                self._sockets += client, server
                start_thread(self._copy, client, server, source, False)
                start_thread(self._copy, server, client, source, True)

    def _copy(self, origin, target, source, is_reply):
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := origin.recv(1 << 16):
                # No polling: nodes keep reconnecting, and hundreds of threads would starve the links that are not cut.
                while (changed := self._changed) and not self._is_closed and self.is_cut(source):
                    changed.wait()
                while not self._is_closed and is_reply and self._holds_replies():
                    time.sleep(0.01)
                if self.delay:
                    time.sleep(self.delay)
                if not is_reply:
                    self.requests += data
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


class PeerRelay(Relay):
    """Also forwards the gossip of a node."""

    def __init__(self, address):
        super().__init__(address, address[1])
        self._datagrams = socket.socket(type=socket.SOCK_DGRAM)
        self._datagrams.bind(address)
        start_thread(self._gossip)

    def close(self):
        super().close()
        with contextlib.suppress(OSError):
            self._datagrams.shutdown(socket.SHUT_RDWR)
        self._datagrams.close()

    def _gossip(self):
        # A node answers to the sender, so each sender needs its own socket.
        senders = {}
        with contextlib.suppress(OSError):
            while not self._is_closed:
                data, sender = self._datagrams.recvfrom(1 << 16)
                if not sender or self.is_cut(sender[1]):
                    continue
                if sender not in senders:
                    senders[sender] = socket.socket(type=socket.SOCK_DGRAM)
                    senders[sender].bind(("127.0.0.1", 0))
                    start_thread(self._answer, senders[sender], sender)
                senders[sender].sendto(data, self._target)

    def _answer(self, own, sender):
        with own, contextlib.suppress(OSError):
            while True:
                self._datagrams.sendto(own.recv(1 << 16), sender)


class Cluster:
    """Three nodes that reach each other through relays on another loopback address."""

    def __init__(self, folder, *further_flags):
        ports = [PORT + offset for offset in (1, 2, 3)]
        self.relays = [PeerRelay(("127.0.0.2", port + PEER)) for port in ports]
        flags = ["--advertise", "127.0.0.2", "--partitions", "3", join_flag(ports, "127.0.0.2")]
        self.nodes = [Node(folder, offset, *flags, *further_flags) for offset in (1, 2, 3)]

    def close(self):
        for node in self.nodes:
            node.kill()
        for relay in self.relays:
            relay.close()

    def urls(self, first, database):
        return [node.url(database) for node in sorted(self.nodes, key=lambda it: it is not first)]

    def wait_until_ready(self):
        """Afterwards the cluster can lose a node."""

        def is_ready():
            statuses = (json.loads(node.http("/api/status?cluster")) for node in self.nodes)
            return all(node.is_ready() for node in self.nodes) and not any(it["not_ready"] for it in statuses)

        until(is_ready)

    def leader(self, key, database, asked=None):
        def find():
            with (asked or self.nodes[0]).client(database) as client, contextlib.suppress(redis.ResponseError):
                # Only a write creates a database.
                client.set(f"{{{key}}}unused", 1)
                name = client.execute_command("HOARD.INSPECT", key).get(b"leader")
                return next((node for node in self.nodes if node.name.encode() == name), None)

        return until(find)

    @contextlib.contextmanager
    def killed(self, node):
        node.kill()
        try:
            yield
        finally:
            node.start()

    @contextlib.contextmanager
    def cut_off(self, node):
        """Clients still reach the node."""
        ports = {node.peer_port, *_tcp_ports(node.process.pid)}
        others = set()

        def is_its_port(port):
            if port not in ports and port not in others:
                (ports if port in _tcp_ports(node.process.pid) else others).add(port)
            return port in ports

        for other, relay in zip(self.nodes, self.relays, strict=True):
            relay.is_cut = (lambda _: True) if other is node else is_its_port
        try:
            yield
        finally:
            for relay in self.relays:
                relay.is_cut = lambda _: False


class DirectCluster(Cluster):
    """Three nodes without relays between them."""

    def __init__(self, folder, *further_flags):
        flags = ["--partitions", "3", join_flag(range(PORT, PORT + 3))]
        self.relays = []
        self.nodes = [Node(folder, it, *flags, *further_flags) for it in range(3)]


def _tcp_ports(pid):
    sockets = set()
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(OSError):
            sockets.add(os.readlink(descriptor))
    rows = [line.split() for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]]
    return {int(row[1].partition(":")[2], 16) for row in rows if f"socket:[{row[9]}]" in sockets}
