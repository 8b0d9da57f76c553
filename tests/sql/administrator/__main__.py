"""A random administrator works on a database, while an application reads, writes and caches its rows.

The application must get no error that it does not get on a twin without our objects, apart from the exceptions in the
manual. After each round of acts, the administrator follows the repairs that the product names. Then no problem may be
left, all cached values must become right, queries must hit, and each like must count once. The same must hold after
further writes. A cached query must be right at all times.

A seed selects the acts, but not their timing.
"""

import argparse
import contextlib
import itertools
import logging
import os
import random
import shlex
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from application import AGE, Application
from cached_queries import CachedQueries
from model import REAL, Site, Steps, Subject, acts_of
from mysql_server import MySql
from mysql_site import MySqlSite
from postgres import Postgres
from postgres_site import PostgresSite
from servers import PATIENCE, Node, until
from subjects import Outbox, Worker

# Even a slow machine upgrades the outbox, and works on its new form.
ROUNDS_COUNT_MIN = 4
# A repair can uncover the next problem, however long it took.
ATTEMPTS_COUNT_MIN = 10

log = logging.getLogger(__name__)


class Administrator:
    def __init__(self, site: Site, application: Application, subjects: list[Subject]) -> None:
        self._site = site
        self._application = application
        self._subjects = subjects
        self._acts = {name: act for it in (site, *subjects) for name, act in acts_of(it).items()}
        self._tables = {it.cache: it for it in site.tables[1:]}

    def plan(self, seed: int) -> Iterator[str]:
        """Yields rounds. Each act has its turn before any is repeated. The first round meets the recorded outbox."""
        rng = random.Random(seed)
        names = itertools.chain.from_iterable(
            rng.sample(sorted(self._acts), len(self._acts)) for _ in itertools.count()
        )
        for number in itertools.count():
            acts = [f"{next(names)}:{rng.choice(list(self._tables))}" for _ in range(rng.randint(1, 3))]
            yield ",".join(["kill_relay"] * (rng.random() < 0.3) + acts)
            if number == 0:
                yield rng.choice(["upgrade", "upgrade,switch_reset_after"])

    def run_round(self, acts: str) -> None:
        with self._application.running():
            for name, _, table in (it.partition(":") for it in acts.split(",")):
                assert name in self._acts, f"no act {name}; these exist: {', '.join(self._acts)}"
                self._perform(self._acts[name](self._tables[table] if table else self._site.tables[1]))
        for subject in self._subjects:
            subject.follow_manual()
        self.settle()
        self._site.events.clear()
        # A reset alone would have passed so far.
        self._application.begin_round()
        self._application.run_pass()
        assert not self._application.errors[REAL], f"after the repairs: {self._application.errors[REAL]}"
        self.settle()

    def settle(self) -> None:
        deadline = time.monotonic() + PATIENCE
        attempts = itertools.count(1)
        while found := self._repair() or "".join(it.wrong_result() for it in self._subjects):
            assert next(attempts) < ATTEMPTS_COUNT_MIN or time.monotonic() < deadline, found
            time.sleep(0.2)

    def _repair(self) -> str:
        problems = [it.problem() for it in self._subjects]
        for subject, problem in zip(self._subjects, problems, strict=True):
            if problem:
                log.warning("reported: %s", problem)
                self._application.counts["reports of problems"] += 1
                with self._application.running():
                    self._perform(subject.repair(problem))
        return "\n".join(f"no repair ends this problem: {it}" for it in problems if it)

    def _perform(self, steps: Steps) -> None:
        for allowed in steps:
            during, after = self._application.new_errors()
            for error in {it for it in during if it.cause is not allowed} | after:
                assert any(it.excuses(error) for it in self._subjects), f"the twin does not get {error.message}"
            self._application.counts["errors that the manual allows"] += len(during | after)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--database", choices=["postgres", "mysql"], default="postgres")
    parser.add_argument("--out", type=Path, help="a new folder for the logs")
    parser.add_argument("--seconds", type=int, default=20, help="begin no random round after this time")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="selects the acts")
    parser.add_argument("rounds", nargs="*", metavar="ACT[:CACHE],…", help="these rounds instead of random ones")
    options = parser.parse_args()
    folder = options.out or Path(tempfile.mkdtemp(prefix="administrator-"))
    folder.mkdir(parents=True, exist_ok=not options.out)
    logging.basicConfig(filename=folder / "administrator.log", format="%(asctime)s %(message)s")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print(f"--seed {options.seed}; the logs are in {folder}", flush=True)
    start = time.monotonic()
    names = ["PYTHONPATH", "HOARD_BIN", "HOARD_WRITER_BIN", "HOARD_TEST_MYSQL"]
    replay = ["env", *(f"{it}={os.environ[it]}" for it in names if it in os.environ), sys.executable, sys.argv[0]]
    replay.append(f"--database={options.database}")
    with contextlib.ExitStack() as stack:
        stack.callback(lambda: print(f"replay: {shlex.join(replay)}", flush=True))
        node = stack.enter_context(Node(folder, 0, "--partitions", "1"))
        server, kind_of_site = (MySql, MySqlSite) if options.database == "mysql" else (Postgres, PostgresSite)
        site = kind_of_site(stack.enter_context(contextlib.closing(server(folder / "database.log"))))
        until(node.is_ready)
        application = Application(stack, site, node.url())
        subjects = [kind(site, application, node, folder) for kind in (Outbox, Worker)]
        for subject in subjects:
            stack.callback(subject.program.kill)
        if site.has_cached_queries:
            subjects.append(CachedQueries(site, application))
        administrator = Administrator(site, application, subjects)
        for _ in range(AGE):
            application.run_pass()
        administrator.settle()
        for number, acts in enumerate(options.rounds or administrator.plan(options.seed), 1):
            print(f"{time.monotonic() - start:4.0f} s: {acts}", flush=True)
            log.warning("round: %s", acts)
            replay.append(acts)
            administrator.run_round(acts)
            if not options.rounds and number >= ROUNDS_COUNT_MIN and time.monotonic() - start > options.seconds:
                break
        counts = application.counts
        print(", ".join(f"{count} {name}" for name, count in counts.items()))
        assert counts["likes"] and counts["right values in the cache"], "not tested: nothing was liked or cached"
        assert counts["hits of queries"] or not site.has_cached_queries, "not tested: no query has hit"


if __name__ == "__main__":
    main()
