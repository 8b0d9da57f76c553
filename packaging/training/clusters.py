"""The clusters of the training, on free ports of loopback. A node writes its profile only if it exits by itself."""

import secrets
import socket
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from connection import TrainingError
from nodes import ANY_KEY, HTTP, PEER, Node, join_flag, stop_all, wait_until_ready

# With all offsets, these stay below the ports that Linux gives to outgoing connections.
PORTS = range(10000, 11000)
# For a start or a stop: far above the time of an instrumented node on a busy machine.
WAIT_SECONDS_MAX = 120


def free_port(taken: Sequence[int]) -> int:
    # Not from the seed, so that concurrent trainings try different ports.
    for port in secrets.SystemRandom().sample(PORTS, len(PORTS)):
        if port not in taken and all(is_free(port + offset) for offset in (0, ANY_KEY, HTTP, PEER)):
            return port
    raise TrainingError(f"no free port from {PORTS.start} to {PORTS.stop}")


def is_free(port: int) -> bool:
    with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
        try:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def create_certificate(folder: Path) -> tuple[list[str], ssl.SSLContext]:
    """Returns the flags that encrypt a node's connections, and the settings of its clients."""
    certificate, key, secret = folder / "node.crt", folder / "node.key", folder / "secret"
    request = "openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node"
    files = ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", str(key), "-out", str(certificate)]
    result = subprocess.run(request.split() + files, capture_output=True, text=True, check=False)
    if result.returncode:
        raise TrainingError(f"cannot create a certificate: {result.stderr}")
    secret.write_text(secrets.token_hex(32))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(certificate)
    return [f"--tls-cert={certificate}", f"--tls-key={key}", f"--secret-file={secret}"], context


class Cluster:
    def __init__(self, stack: ExitStack, binary: Path, folder: Path, flags: Sequence[str]) -> None:
        self.stack = stack
        self.binary = binary
        self.folder = folder
        self.flags = flags
        self.nodes: list[Node] = []

    def add(self, count: int) -> None:
        """Starts further nodes, and does not wait for them."""
        ports = [node.cluster_port for node in self.nodes]
        for _ in range(count):
            ports.append(free_port(ports))
        for port in ports[-count:]:
            flags = [*self.flags, f"--any-key=127.0.0.1:{port + ANY_KEY}", "--write-timeout=30s", "--leave-timeout=1s"]
            if len(ports) > 1:
                flags += ["--min-replicas=2", join_flag(ports)]
            node = Node(self.folder / f"n{len(self.nodes) + 1}", port, *flags, program=[str(self.binary)])
            self.nodes.append(self.stack.enter_context(node))

    def wait_until_ready(self) -> None:
        wait_until_ready(self.nodes, seconds=WAIT_SECONDS_MAX)

    def restart(self) -> None:
        stop_all(self.nodes, WAIT_SECONDS_MAX)
        for node in self.nodes:
            node.start()
        self.wait_until_ready()


@contextmanager
def running(binary: Path, folder: Path, count: int, flags: Sequence[str]) -> Iterator[Cluster]:
    """Runs a cluster. An exception gets the ends of the logs as notes."""
    with ExitStack() as stack:
        cluster = Cluster(stack, binary, folder, flags)
        cluster.add(count)
        cluster.wait_until_ready()
        yield cluster
        stop_all(cluster.nodes, WAIT_SECONDS_MAX)
