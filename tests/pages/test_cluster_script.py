"""The clusters of `scripts/cluster` lose no data, and the script touches only its own files and processes.

HOARD_BIN is the path of the binary, and HOARD_TEST_PORT the first of the free ports.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[2] / "scripts/cluster"
HOARD = os.path.abspath(os.environ["HOARD_BIN"])
PORT = int(os.environ["HOARD_TEST_PORT"])
# Many times the duration of a failover.
FAILOVER_SECONDS = 15


def redis(*words, port=PORT + 1000, value=None, timeout=None):
    command = ["redis-cli", "-p", str(port), *words]
    return subprocess.run(command, input=value, capture_output=True, timeout=timeout, check=False).stdout.decode().strip()


def replies(commands):
    """Sends the commands to the any-key port of the last node that answers."""
    text = "".join(f"{it}\n" for it in commands).encode()
    for node in 4, 3, 2, 1:
        with suppress(subprocess.TimeoutExpired):
            if answer := redis(port=PORT + 1000 + node - 1, value=text, timeout=10):
                return answer.splitlines()
    return []


def eventually(check, *arguments):
    deadline = time.monotonic() + FAILOVER_SECONDS
    while True:
        try:
            return check(*arguments)
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


class ClusterTest(unittest.TestCase):
    """Has a folder for a cluster, and prints the ends of its logs after a failure."""

    nodes_count = 3

    def run(self, result):
        before = len(result.failures + result.errors)
        with tempfile.TemporaryDirectory() as top:
            self.top = Path(top)
            super().run(result)
            if len(result.failures + result.errors) > before:
                for log in sorted(self.top.glob("*/*/log")):
                    lines = log.read_text(errors="replace").splitlines()
                    print(f"\nthe end of {log}:", *lines[-30:], sep="\n    ", file=sys.stderr)

    def setUp(self):
        self.dir = self.top / "app [v2]"
        self.addCleanup(self.cluster, "down")

    def attempt(self, command, *words, folder=None, cwd=None, hoard=None):
        port = ["--port", str(PORT), str(self.nodes_count)] if command == "up" else []
        arguments = [SCRIPT, command, "--dir", folder or self.dir, *port, *words]
        env = {**os.environ, "HOARD_BIN": hoard or HOARD}
        return subprocess.run(arguments, cwd=cwd or self.top, env=env, capture_output=True, text=True, check=False)

    def cluster(self, *words, **options):
        result = self.attempt(*words, **options)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        return result.stdout

    def write(self, first, last):
        """Sets the keys to their numbers. Every write must be acknowledged."""
        numbers = range(first, last + 1)
        self.assertEqual(replies(f"SET key:{it} {it}" for it in numbers), ["OK"] * len(numbers))

    def verify(self, last):
        numbers = [str(it) for it in range(1, last + 1)]
        self.assertEqual(replies(f"GET key:{it}" for it in numbers), numbers)


class Failover(ClusterTest):
    def ready(self, *nodes):
        for node in nodes:
            command = [HOARD, "ready", "--wait", "60s", "--http", f"127.0.0.1:{PORT + 2000 + node - 1}"]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            self.assertEqual(result.returncode, 0, f"node {node} is not ready: {result.stdout}{result.stderr}")

    def test_all_keys_survive_a_kill_a_pause_another_node_and_a_stop(self):
        self.cluster("up")
        self.cluster("status")
        self.write(1, 200)
        self.verify(200)

        self.cluster("kill", "1")
        eventually(self.write, 201, 300)
        eventually(self.verify, 300)
        self.cluster("start", "1")
        self.ready(1, 2, 3)
        self.verify(300)

        self.cluster("pause", "2")
        eventually(self.write, 301, 400)
        eventually(self.verify, 400)
        self.cluster("resume", "2")
        self.ready(1, 2, 3)
        self.verify(400)

        self.cluster("add")
        self.verify(400)
        self.cluster("stop", "3")
        self.ready(1, 2, 4)
        eventually(self.verify, 400)
        self.cluster("start", "3")
        self.ready(1, 2, 3, 4)
        self.verify(400)


class Options(ClusterTest):
    def test_the_command_that_is_printed_for_tls_works(self):
        (command,) = re.findall(r"(?m)^ *try: (.*)", self.cluster("up", "--tls"))
        self.assertEqual(subprocess.check_output(["bash", "-c", command], text=True), "OK\n")
        self.cluster("status")

    def test_the_keys_survive_down_with_data(self):
        self.cluster("up", "--data")
        self.write(1, 50)
        self.cluster("down")
        self.cluster("up", "--data")
        self.verify(50)


class Mistakes(ClusterTest):
    nodes_count = 1

    def test_data_is_protected_also_in_a_moved_folder(self):
        self.cluster("up", "--data")
        self.assertEqual(redis("set", "k", "v"), "OK")
        self.cluster("down")
        self.assertIn("has the data of a cluster", self.attempt("up").stderr)
        self.dir = self.dir.rename(self.top / "moved")
        for flags in [], ["--data", "--standalone"]:
            self.assertIn("has the data of a cluster", self.attempt("up", *flags).stderr)
        self.cluster("up", "--data")
        self.assertEqual(redis("get", "k"), "v")

    def test_down_waits_for_a_snapshot_that_a_flag_of_redis_asks_for(self):
        up = "up", "--standalone", "--", "--save", "3600", "1"
        self.cluster(*up)
        for key in "abcdefgh":
            self.assertEqual(redis("-x", "set", key, port=PORT, value=os.urandom(8 << 20)), "OK")
        self.cluster("down")
        self.cluster(*up)
        self.assertEqual(redis("dbsize", port=PORT), "8")

    def test_the_files_of_the_user_stay(self):
        files = [self.dir / "2027/notes", self.dir / "tls/my.key", self.dir / "2/notes"]
        self.cluster("up")
        self.cluster("down")
        for file in files:
            file.parent.mkdir()
            file.touch()
        self.cluster("up")
        self.cluster("add")
        self.cluster("down")
        self.cluster("up")
        self.assertTrue(all(it.exists() for it in files))
        self.cluster("status")

    def test_a_foreign_folder_is_refused(self):
        self.dir.mkdir()
        (self.dir / "port").write_text("5432\n")
        self.assertIn("holds something else", self.attempt("up").stderr)

    def test_down_stops_the_nodes_of_a_renamed_folder_but_not_those_of_its_original(self):
        self.cluster("up")
        self.cluster("down", folder=shutil.copytree(self.dir, self.top / "copy"))
        self.assertEqual(redis("ping"), "PONG")
        self.dir = self.dir.rename(self.top / "moved")
        self.cluster("down")
        self.assertEqual(redis("ping"), "")

    def test_down_stops_a_node_whose_log_was_deleted(self):
        self.cluster("up")
        (self.dir / "1/log").unlink()
        self.cluster("down")
        self.assertEqual(redis("ping"), "")

    def test_one_of_two_starts_is_refused(self):
        with ThreadPoolExecutor() as pool:
            codes = pool.map(lambda _: self.attempt("up").returncode, range(2))
        self.assertEqual(sorted(codes), [0, 1])
        self.cluster("down")
        self.assertEqual(redis("ping"), "")

    def test_the_stored_flags_are_private(self):
        self.cluster("up", "--", "--requirepass", "s3cret")
        self.assertEqual((self.dir / "extra").stat().st_mode & 0o777, 0o600)

    def test_a_node_starts_again_without_the_first_binary_and_from_another_folder(self):
        hoard = shutil.copy(HOARD, self.top / "hoard")
        (self.top / "users.acl").write_text("user default on nopass ~* &* +@all\n")
        self.cluster("up", "--data", "--", "--acl-file", "users.acl", hoard=hoard)
        self.cluster("stop", "1")
        hoard.unlink()
        self.cluster("start", "1", cwd="/")


if __name__ == "__main__":
    unittest.main()
