"""Starts and stops nodes on free ports of loopback. A node writes its profile only if it exits by itself."""

import http.client
import os
import secrets
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from connection import TrainingError

# Offsets of a node's other ports from its cluster port.
ANY_KEY, HTTP, PEER = 1000, 2000, 10000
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


class Node:
    def __init__(self, command: list[str], port: int, folder: Path) -> None:
        self.command = command
        self.cluster_port = port
        self.any_key_port = port + ANY_KEY
        self.folder = folder
        self.start()

    def start(self) -> None:
        # The caller's HOARD_ variables are meant for other nodes.
        variables = {name: value for name, value in os.environ.items() if not name.startswith("HOARD_")}
        self.folder.mkdir(parents=True, exist_ok=True)
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self.folder, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def is_ready(self, path: str = "/ready") -> bool:
        if self.process.poll() is not None:
            raise TrainingError(f"node {self.folder.name} has exited with {self.process.returncode}")
        request = http.client.HTTPConnection("127.0.0.1", self.cluster_port + HTTP, timeout=WAIT_SECONDS_MAX)
        try:
            request.request("GET", path)
            return request.getresponse().status == http.HTTPStatus.OK
        except (OSError, http.client.HTTPException):
            return False
        finally:
            request.close()


class Cluster:
    def __init__(self, binary: Path, folder: Path, flags: Sequence[str]) -> None:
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
            name = f"n{len(self.nodes) + 1}"
            command = [str(self.binary), "node", f"--name={name}", "--state-dir=.", *self.flags]
            command += [f"--listen=127.0.0.1:{port}", f"--any-key=127.0.0.1:{port + ANY_KEY}"]
            command += ["--write-timeout=30s", "--leave-timeout=1s"]
            if len(ports) > 1:
                command += ["--min-replicas=2", "--join=" + ",".join(f"127.0.0.1:{it + PEER}" for it in ports)]
            self.nodes.append(Node(command, port, self.folder / name))

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not all(node.is_ready() for node in self.nodes):
            if time.monotonic() > deadline:
                raise TrainingError(f"the nodes are not ready after {WAIT_SECONDS_MAX} s")
            time.sleep(0.05)

    def stop(self) -> None:
        for node in self.nodes:
            node.process.terminate()
        for node in self.nodes:
            if code := node.process.wait(WAIT_SECONDS_MAX):
                raise TrainingError(f"node {node.folder.name} has exited with {code}")

    def restart(self) -> None:
        self.stop()
        for node in self.nodes:
            node.start()
        self.wait_until_ready()


@contextmanager
def running(binary: Path, folder: Path, count: int, flags: Sequence[str]) -> Iterator[Cluster]:
    """Runs a cluster. An exception gets the ends of the logs as notes."""
    cluster = Cluster(binary, folder, flags)
    try:
        cluster.add(count)
        cluster.wait_until_ready()
        yield cluster
        cluster.stop()
    except Exception as error:
        for node in cluster.nodes:
            lines = (node.folder / "log").read_text(errors="replace").splitlines()
            error.add_note("\n    ".join([f"the end of the log of {node.folder.name}:", *lines[-10:]]))
        raise
    finally:
        for node in cluster.nodes:
            node.process.kill()
            node.process.wait()
