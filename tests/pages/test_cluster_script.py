"""`scripts/cluster` loses no data, and touches only its own files and processes.

HOARD_BIN is the path of the binary, and HOARD_TEST_PORT the first of the free ports.
"""

import os
import shutil
import subprocess
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SCRIPT = Path(__file__).resolve().parents[2] / "scripts/cluster"
PORT = int(os.environ["HOARD_TEST_PORT"])


def redis(*words, port=PORT + 1000, value=None):
    command = ["redis-cli", "-p", str(port), *words]
    return subprocess.run(command, input=value, capture_output=True, check=False).stdout.decode().strip()


class ClusterScriptTest(unittest.TestCase):
    def setUp(self):
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.dir = self.top / "app [v2]"
        self.addCleanup(self.cluster, "down")

    def attempt(self, command, *words, folder=None, cwd=None, hoard=None):
        port = ["--port", str(PORT), "1"] if command == "up" else []
        arguments = [SCRIPT, command, "--dir", folder or self.dir, *port, *words]
        env = {**os.environ, "HOARD_BIN": hoard or os.environ["HOARD_BIN"]}
        return subprocess.run(arguments, cwd=cwd or self.top, env=env, capture_output=True, text=True, check=False)

    def cluster(self, *words, **options):
        result = self.attempt(*words, **options)
        self.assertEqual(result.returncode, 0, result.stderr)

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
        hoard = shutil.copy(os.environ["HOARD_BIN"], self.top / "hoard")
        (self.top / "users.acl").write_text("user default on nopass ~* &* +@all\n")
        self.cluster("up", "--data", "--", "--acl-file", "users.acl", hoard=hoard)
        self.cluster("stop", "1")
        hoard.unlink()
        self.cluster("start", "1", cwd="/")


if __name__ == "__main__":
    unittest.main()
