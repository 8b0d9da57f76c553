"""Checks the service hoard-writer without systemd. `PACKAGE` is a folder with the result of `dpkg-deb --raw-extract`."""

import contextlib
import functools
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from postgres import Postgres
from servers import PORT, Node, until
from writer_process import OUTBOX, Writer, execute_in_sqlite

PACKAGE = Path(os.environ["PACKAGE"]).resolve()
UNIT = dict(re.findall(r"(?m)^(\w+)=(.*)", (PACKAGE / "lib/systemd/system/hoard-writer.service").read_text()))


class PackageTest(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.settings = self.root / UNIT["EnvironmentFile"][1:]
        shutil.copytree(PACKAGE / "usr/share/scatterhoard", self.root / "usr/share/scatterhoard")
        for folder in ["bin", "etc/hoard", "run/systemd/system"]:
            (self.root / folder).mkdir(parents=True)
        for name in ["install", "rm"]:
            (self.root / "bin" / name).symlink_to(shutil.which(name))
        for name in ["adduser", "deluser", "deb-systemd-invoke", "dpkg-statoverride", "getent", "systemctl"]:
            (self.root / "bin" / name).write_text(f'#!/bin/sh\necho {name} "$@"; [ {name} != getent ]')
            (self.root / "bin" / name).chmod(0o755)

    def run_script(self, name: str, *arguments: str) -> str:
        """Runs a script with its paths below `root`. Commands for users and services are only printed."""
        text = re.sub(r"""(?<=[ "'=])/(?=\w)""", f"{self.root}/", (PACKAGE / "DEBIAN" / name).read_text())
        command = ["/bin/sh", "-c", text, name, *arguments]
        return subprocess.check_output(command, env={"PATH": f"{self.root}/bin"}, text=True)

    def test_the_settings_are_private_and_last_until_a_purge(self) -> None:
        for earlier in ["", "0.1.3"]:
            commands = self.run_script("postinst", "configure", earlier)
            self.assertRegex(commands, f"adduser .* {UNIT['User']}\n")
            self.assertEqual(re.findall(r"(\S+) hoard-writer.service", commands), ["try-restart"] if earlier else [])
            self.assertEqual(self.settings.stat().st_mode & 0o777, 0o600)
            self.settings.write_text("edited")
            self.assertEqual(self.run_script("prerm", "upgrade"), "")
            self.run_script("postinst", "configure", "0.1.4")
            self.assertIn("stop hoard-writer.service", self.run_script("prerm", "remove"))
            self.run_script("postrm", "remove")
            self.assertEqual(self.settings.read_text(), "edited")
            self.assertNotIn("deluser", self.run_script("postrm", "purge"))
            self.assertFalse(self.settings.parent.exists())

    def test_a_writer_without_settings_is_not_restarted(self) -> None:
        result = subprocess.run([PACKAGE / UNIT["ExecStart"].split()[0][1:]], env={}, capture_output=True, check=False)
        self.assertEqual(str(result.returncode), UNIT["RestartPreventExitStatus"])

    def test_the_examples_of_the_settings_work_with_both_databases(self) -> None:
        self.run_script("postinst", "configure", "")
        (self.settings.parent / "outbox.toml").write_text(OUTBOX)
        node = Node(self.root, 0, "--partitions", "1")
        self.addCleanup(node.kill)
        postgres = self.enterContext(contextlib.closing(Postgres(self.root / "postgres.log")))
        text = re.sub("/etc/|/srv/app/", f"{self.root}/etc/", self.settings.read_text())
        text = text.replace(":7379", f":{node.port}").replace(":9379", f":{PORT + 1}")
        variables = dict(re.findall(r"(?m)^#(\w+)='(.*)'$", text))
        _, *arguments = shlex.split(re.sub(r"\$(\w+)", lambda it: variables[it[1]], UNIT["ExecStart"]))
        until(node.is_ready)
        client = self.enterContext(node.client())
        login = [variables["HOARD_WRITER_USER"], "on", ">" + variables["HOARD_WRITER_PASSWORD"]]
        client.execute_command("ACL", "SETUSER", *login, "+@all", "~*")
        for queue, url, execute in [
            ("a", variables["HOARD_WRITER_DATABASE"], functools.partial(execute_in_sqlite, self.root / "etc/app.db")),
            ("b", postgres.url, postgres.execute),
        ]:
            writer = Writer(
                [*arguments, "--queue", queue], variables | {"HOARD_WRITER_DATABASE": url}, self.root / "log"
            )
            writer.check(client, execute, queue, ["/ready"])


if __name__ == "__main__":
    unittest.main()
