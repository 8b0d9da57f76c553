"""Runs the services of a compose file on the image from build.sh, without a container engine.

Each container has its own processes, mounts, network and writable layer. Its clients come over a bridge, as those of a published
port do. Needs root, in namespaces of its own for processes, mounts and the network.
"""

import itertools
import json
import os
import shlex
import signal
import subprocess
import tempfile
import time
from pathlib import Path

OUT = Path(os.environ["OUT"])
TIMEOUT_SECONDS = 120
numbers = itertools.count(2)


def read_image(name):
    """The settings of an image, without the random host name of its build."""
    return json.loads((OUT / f"{name}.json").read_text())["Docker"]["config"] | {"Hostname": ""}


IMAGE = read_image("image")


def run(*words, **options):
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "stdin": subprocess.DEVNULL} | options
    return subprocess.run(words, text=True, timeout=TIMEOUT_SECONDS, check=False, **options)


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


def wait_until(condition, describe):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.2)


def create_network():
    assert os.getpid() == 1, "run `scripts/test image`, which creates the namespaces"
    shell("ip link set lo up; ip link add bridge0 up type bridge; ip address add 10.88.0.1/24 dev bridge0")


def new_address():
    return f"10.88.0.{next(numbers)}"


def new_folder(prefix):
    folder = Path(tempfile.mkdtemp(prefix=f"{prefix}-", dir=OUT / "run"))
    folder.chmod(0o755)
    return folder


def read_services(path):
    """The services as Docker Compose reads them. Its output keeps `$$` for a dollar sign."""
    text = subprocess.check_output(["docker-compose", "--file", path, "config", "--format", "json"], text=True)
    return json.loads(text.replace("$$", "$"))["services"]


class Container:
    def __init__(self, service, volumes, hosts=None):
        """`volumes` has a folder for each source, and `hosts` the address of each host name."""
        self.service, self.folder, hosts = service, new_folder("container"), hosts or {}
        self.address = hosts.get(service.get("hostname")) or new_address()
        # Relative paths, because the options of an overlay cannot quote any.
        script = f"""
            mkdir root layer; mount -t tmpfs none layer; mkdir layer/upper layer/work
            mount -t overlay none -o lowerdir=../../root,upperdir=layer/upper,workdir=layer/work root
            mount -t proc none root/proc; mount --rbind /dev root/dev; mount -t tmpfs none root/dev/shm
            echo 'hosts: files' >root/etc/nsswitch.conf; cp hosts root/etc/hosts
            {self.mounts(volumes)}
            echo; read -r _
            ip link set lo up; ip address add {self.address}/24 dev eth0; ip link set eth0 up
            exec "$@" </dev/null >&2"""
        lines = [f"{address} {name}\n" for name, address in ({"localhost": "127.0.0.1"} | hosts).items()]
        (self.folder / "hosts").write_text("".join(lines))
        command = (service.get("entrypoint") or IMAGE["Entrypoint"]) + (service.get("command") or IMAGE["Cmd"] or [])
        namespaces = ["unshare", "--net", "--mount", "--pid", "--kill-child"]
        with (self.folder / "log").open("w") as log:
            words = [*namespaces, "sh", "-ec", script, "sh", *self.inside(command)]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": log}
            self.process = subprocess.Popen(words, cwd=self.folder, **pipes)
        with self.process.stdout as mounted, self.process.stdin as connected:
            assert mounted.readline(), self.log()
            self.pid = int(run("pgrep", "--parent", str(self.process.pid)).stdout)
            # An address that moves to another container keeps its hardware address, so no neighbour has a stale one.
            peer = f"name eth0 address 02:00:00:00:00:{int(self.address.split('.')[3]):02x} netns {self.pid}"
            shell(f"ip link add veth{self.pid} master bridge0 up type veth peer {peer}")
            connected.write(b"\n")

    def mounts(self, volumes):
        lines = []
        for mount in self.service.get("volumes", []):
            source, target = volumes / mount["source"].strip("/"), f"root{mount['target']}"
            quoted = shlex.quote(str(source))
            lines.append(f"mkdir -p {target} {quoted}")
            if mount["type"] == "volume" and not source.exists():
                # A new volume gets the owner and the content of the image's folder.
                lines.append(f"cp --archive {target}/. {quoted}")
            lines.append(f"mount --bind -o {'ro' if mount.get('read_only') else 'rw'} {quoted} {target}")
        if self.service.get("read_only"):
            lines.append("mount -o remount,bind,ro root")
        return "\n".join(lines)

    def inside(self, command):
        user = self.service.get("user") or IMAGE["User"] or "0:0"
        variables = IMAGE["Env"] + [f"{name}={value}" for name, value in self.service.get("environment", {}).items()]
        start = ["env", "-i", f"--chdir={self.service.get('working_dir') or IMAGE['WorkingDir'] or '/'}"]
        if self.service.get("cap_drop") == ["ALL"]:
            start = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", *start]
        return ["chroot", f"--userspec={user}", str(self.folder / "root"), *start, *variables, *command]

    def execute(self, *command):
        return run("nsenter", f"--target={self.pid}", "--net", "--mount", "--pid", *self.inside(command))

    def log(self):
        return (self.folder / "log").read_text()

    def is_healthy(self):
        assert self.process.poll() is None, self.log()
        kind, *words = self.service.get("healthcheck", {}).get("test", ["CMD", "true"])
        command = ["/bin/sh", "-c", *words] if kind == "CMD-SHELL" else words
        return " is up, " in self.log() and self.execute(*command).returncode == 0

    def wait_healthy(self):
        wait_until(self.is_healthy, self.log)
        return self

    def ask(self, line, password=None, port=6379):
        """The reply to a client outside of the container."""
        login = ["--no-auth-warning", "-a", password] if password else []
        return run("redis-cli", "-h", self.address, "-p", str(port), *login, *line.split()).stdout.strip()

    def open_ports(self):
        """The ports that are not on loopback."""
        lines = run("nsenter", f"--target={self.pid}", "--net", "ss", "-Hlntu").stdout.splitlines()
        addresses = (line.split()[4].rsplit(":", 1) for line in lines)
        return {int(port) for host, port in addresses if host not in ("127.0.0.1", "[::1]")}

    def user(self):
        return Path(f"/proc/{self.pid}").stat().st_uid

    def send(self, number):
        if self.process.poll() is None:
            os.kill(self.pid, number)

    def wait(self):
        return self.process.wait(TIMEOUT_SECONDS)

    def stop(self, number=signal.SIGTERM):
        self.send(number)
        return self.wait()
