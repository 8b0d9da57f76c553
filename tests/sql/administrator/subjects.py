"""The objects under test: an outbox with its relay, and the receipts with their worker."""

import itertools
import os
import re
import subprocess
import time
from pathlib import Path

import scatterhoard
from application import Application
from model import REAL, Cause, Error, Event, Steps, Table
from mysql_site import MySqlSite
from postgres_site import PostgresSite
from servers import PATIENCE, PORT, Node, until
from writer_process import Writer

AnySite = MySqlSite | PostgresSite
WORKER_CONNECTIONS_MAX = 2


class Program(Writer):
    """Unlike its base class, it takes a failed start for a report."""

    def __init__(self, arguments: list[str], port: int, log: Path) -> None:
        super().__init__(arguments, {"HOARD_WRITER_HTTP": f"127.0.0.1:{port}"}, log)
        self._read_bytes = 0

    def is_ready(self) -> bool:
        """Starts it if it does not run, as a supervisor does."""
        self.spawn()
        until(lambda: self.process.poll() is not None or self.get("/health"))
        return bool(self.get("/ready"))

    def new_lines(self) -> str:
        text = self._log.read_bytes()[self._read_bytes :]
        self._read_bytes += len(text)
        return text.decode(errors="replace")


class Outbox:
    def __init__(self, site: AnySite, application: Application, node: Node, folder: Path) -> None:
        self._site = site
        self._application = application
        self._node = node
        self._file = folder / "outbox.toml"
        self._log = folder / "commands.log"
        self._is_upgraded = not site.has_old_outbox
        self._has_reset_after = True
        self._waits_for_relay = itertools.cycle([False, True, False])
        self._write_file()
        arguments = ["outbox", "run", str(self._file), "--database", site.url("relay"), "--nodes", node.url()]
        self.program = Program(arguments, PORT + 3, folder / "relay.log")

    def act_install(self, _: Table) -> Steps:
        yield from self._install()

    def act_upgrade(self, _: Table) -> Steps:
        yield from self._install("--upgrade")

    def act_reinstall(self, _: Table) -> Steps:
        result = self._administer("uninstall", "--force")
        assert result.returncode == 0, result.stdout
        yield None
        self._is_upgraded = True
        yield from self._install()
        self._site.grant_to_relay()
        self._reset()

    def act_dump_as_another_role(self, _: Table) -> Steps:
        """Each deployment ends with an installation."""
        self._site.grant_to_backup()
        yield from self._install()
        if not self._command(self._site.superuser, "status").returncode:
            self._site.check_backup()
        yield None

    def act_kill_relay(self, _: Table) -> Steps:
        """It stays away for the other acts of the round."""
        self.program.kill()
        yield None

    def act_switch_reset_after(self, _: Table) -> Steps:
        """Takes effect in the next round."""
        self._has_reset_after = not self._has_reset_after
        yield None

    def excuses(self, error: Error) -> bool:
        return error.cause is Cause.APPEND and not (self._is_upgraded and self._site.has_public_grants)

    def follow_manual(self) -> None:
        events = self._site.events
        had_reset_after = "reset_after = []" not in self._file.read_text()
        if Event.RENAMED in events or had_reset_after != self._has_reset_after:
            self.program.kill()
            self._write_file()
        is_watched = self.program.process or (had_reset_after and self._has_reset_after)
        if Event.REWOUND in events or (Event.BYPASSED in events and not is_watched):
            self._reset()

    def problem(self) -> str:
        is_ready = self.program.is_ready()
        status = self._command("relay", "status")
        if status.returncode:
            # The other repairs may come before the relay has noticed anything.
            if next(self._waits_for_relay):
                self._wait_until_relay_agrees()
            return status.stdout
        if warning := re.search(".*`(outbox install|GRANT .*)`.*", status.stdout):
            return warning[0]
        if warning := re.search(".*`outbox reset`.*", self.program.new_lines()):
            return warning[0]
        return "" if is_ready else "the relay is not ready, but the status passes"

    def repair(self, problem: str) -> Steps:
        for advice in dict.fromkeys(re.findall("`(?:hoard-writer )?(.*?)`", problem)):
            match advice.split():
                case ["outbox", "install", *flags]:
                    yield from self._install(*flags)
                case ["outbox", "reset"]:
                    self._reset()
                case ["GRANT" | "ALTER", *_]:
                    self._site.run(advice, databases=(REAL,))
        yield None

    def wrong_result(self) -> str:
        return self._application.stale()

    def _wait_until_relay_agrees(self) -> None:
        deadline = time.monotonic() + PATIENCE
        while self.program.is_ready() and (status := self._command("relay", "status")).returncode:
            assert time.monotonic() < deadline, f"the relay stays ready: {status.stdout}"
            time.sleep(0.5)

    def _write_file(self) -> None:
        option = "" if self._has_reset_after else "reset_after = []\n"
        draft = self._file.with_suffix(".new")
        draft.write_text(option + self._site.outbox_file())
        draft.replace(self._file)

    def _install(self, *flags: str) -> Steps:
        """It may fail, for example with a file that has old names. The status then has to name a repair."""
        result = self._administer("install", *flags)
        yield None
        if result.returncode:
            assert self._command("relay", "status").returncode, f"the status passes after: {result.stdout}"
        else:
            self._is_upgraded |= "--upgrade" in flags
            self._site.has_public_grants = True

    def _reset(self) -> None:
        result = self._command("relay", "reset", "--nodes", self._node.url())
        assert result.returncode == 0, result.stdout

    def _administer(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """The owner of the tables cannot change objects that have another owner."""
        result = self._command(self._site.owner, *arguments)
        return self._command(self._site.superuser, *arguments) if result.returncode else result

    def _command(self, role: str, verb: str, *flags: str) -> subprocess.CompletedProcess[str]:
        command = [os.environ["HOARD_WRITER_BIN"], "outbox", verb, self._file, "--database", self._site.url(role)]
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        result = subprocess.run([*command, *flags], check=False, timeout=PATIENCE, **output)
        with self._log.open("a") as log:
            print(f"{role}$ outbox {verb}", *flags, f"\n{result.stdout}exit {result.returncode}", file=log)
        assert result.returncode in (0, 1), result.stdout
        return result


class Worker:
    def __init__(self, site: AnySite, application: Application, node: Node, folder: Path) -> None:
        self._site = site
        self._application = application
        self._node = node
        self._has_dead_letters = False
        url = f"{site.url('worker')}&connection_limit={WORKER_CONNECTIONS_MAX}"
        arguments = ["--database", url, "--nodes", node.url(), "--table", site.tables[0].name]
        self.program = Program([*arguments, "--period=200"], PORT + 4, folder / "worker.log")

    def excuses(self, error: Error) -> bool:
        return False

    def follow_manual(self) -> None:
        pass

    def problem(self) -> str:
        if self.program.is_ready():
            return self._queues("dead-letters", "default") if self._has_dead_letters else ""
        # The log does not repeat a recent error.
        return f"the worker is not ready:\n{self._queues()}{self.program.new_lines()}"

    def repair(self, problem: str) -> Steps:
        """A worker names no commands, so these are the remedies for its errors."""
        if "BYPASSRLS" in problem and self._has_dead_letters:
            # After a restore, their rows may be gone.
            self._queues("drop" if Event.REWOUND in self._site.events else "retry", "default")
            self._has_dead_letters = False
        if re.search("denied .*for (table|view|schema) .*scatterhoard_[bmrw]|grant SELECT", problem):
            self._site.grant_to_worker()
            yield None
        if re.search("row.level security", problem):
            self._site.disable_row_security_of_worker()
            yield None
        if re.search("scatterhoard_batches.* does(n't| not) exist", problem):
            self._site.allow_new_receipts()
            self.program.process.terminate()
            self.program.process.wait(PATIENCE)
            self.program.kill()
            yield None

    def wrong_result(self) -> str:
        try:
            self._application.writes.wait_until_written(0.5)
        except (scatterhoard.NotWritten, scatterhoard.DeadLetters) as error:
            self._has_dead_letters = isinstance(error, scatterhoard.DeadLetters)
            return str(error)
        if (count := self._site.sessions_count("worker")) > WORKER_CONNECTIONS_MAX:
            return f"the worker has {count} connections"
        rows = self._application.rows(self._site.tables[0])
        for id in self._application.liked:
            count = rows[id]["likes"] if id in rows else 0
            assert count == 1 or (count == 0 and Event.REWOUND in self._site.events), f"like {id} counts {count} times"
        return ""

    def _queues(self, *arguments: str) -> str:
        command = [self._node.command[0], "queues", *arguments, "--http", str(self._node.http_port)]
        return subprocess.check_output(command, text=True)
