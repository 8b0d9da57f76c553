"""A proxy that records what a library hides: failed commands, and the jobs that a process has received.

It forwards all bytes unchanged, and closes a connection when the other side does.
"""

import contextlib
import re
import socket
import threading
import time
from collections import deque
from dataclasses import dataclass

JOB = re.compile(rb"job-[0-9a-f]{12}")
# Errors of an election. Only after the first one may the command have been executed.
IN_DOUBT, REJECTED = b"-INDOUBT", (b"-CLUSTERDOWN", b"-NOREPLICAS", b"-TRYAGAIN", b"-EXECABORT")
# Redis 7.2 returns these, too: a script is not loaded, redis-py tries an extension, ioredis has subscribed too early.
HARMLESS = re.compile(
    rb"(?i)-NOSCRIPT|-ERR unknown subcommand 'MAINT_NOTIFICATIONS'|-ERR Can't execute '(client\|setinfo|info)'"
)


@dataclass
class Incident:
    """A failed command, or a lost connection without a command. Times are seconds of CLOCK_MONOTONIC."""

    command: str | None
    reason: str
    is_in_doubt: bool
    start: float
    end: float


def read_value(stream):
    """Returns the bytes of the next value of RESP2 or RESP3."""
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise EOFError
    kind = line[:1]
    if kind in b"$=!" and (length := int(line[1:])) >= 0:
        return line + stream.read(length + 2)
    if kind in b"*~>%":
        return line + b"".join(read_value(stream) for _ in range(int(line[1:]) * (2 if kind == b"%" else 1)))
    return line


def start_thread(target, *args):
    threading.Thread(target=target, args=args, daemon=True).start()


class Proxy:
    """Listens on `port` for the connections of one process."""

    def __init__(self, address):
        self.address = address
        self.incidents, self.unexpected_replies = [], []
        # True after a null reply to EXEC. It is no incident: workers that compete for a job get it all the time.
        self.has_failed_watch = False
        # For each job, the times of the replies that contained its id.
        self.received = {}
        listener = socket.create_server(("127.0.0.1", 0))
        self.port = listener.getsockname()[1]
        start_thread(self.accept, listener)

    def accept(self, listener):
        while True:
            start_thread(self.serve, listener.accept()[0])

    def record(self, request, reason, is_in_doubt=False):
        now = time.monotonic()
        command, start = request or (None, now)
        self.incidents.append(Incident(command, reason, is_in_doubt, start, now))

    def serve(self, client):
        with client:
            try:
                server = socket.create_connection(self.address)
            except OSError:
                self.record(None, "connection refused")
                return
            with server:
                for end in client, server:
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                unanswered, client_closed = deque(), threading.Event()
                start_thread(self.forward_requests, client, server, unanswered, client_closed)
                self.forward_replies(server, client, unanswered)
                if not client_closed.is_set():
                    self.record(None, "closed by the server")
                while unanswered:
                    self.record(unanswered.popleft(), "closed before the reply", is_in_doubt=True)
                with contextlib.suppress(OSError):
                    client.shutdown(socket.SHUT_RDWR)

    def forward_requests(self, client, server, unanswered, client_closed):
        with contextlib.suppress(OSError):
            with contextlib.suppress(EOFError, ConnectionResetError), client.makefile("rb") as stream:
                while request := read_value(stream):
                    unanswered.append((request.split(b"\r\n", 3)[2].decode().upper(), time.monotonic()))
                    server.sendall(request)
            client_closed.set()
            server.shutdown(socket.SHUT_RDWR)

    def forward_replies(self, server, client, unanswered):
        with contextlib.suppress(EOFError, OSError), server.makefile("rb") as stream:
            while reply := read_value(stream):
                # Only connections of subscribers get more replies than they send requests.
                request = unanswered.popleft() if unanswered else None
                if reply.startswith((IN_DOUBT, *REJECTED)):
                    self.record(request, reply.decode().strip(), is_in_doubt=reply.startswith(IN_DOUBT))
                elif reply.startswith(b"-") and not HARMLESS.match(reply):
                    self.unexpected_replies.append((request, reply))
                elif request and request[0] == "EXEC" and reply in (b"*-1\r\n", b"_\r\n"):
                    self.has_failed_watch = True
                for job in JOB.findall(reply):
                    self.received.setdefault(job.decode(), []).append(time.monotonic())
                client.sendall(reply)
