"""Checks the guarantee of cached queries, while four processes read and write under random faults.

Each read is compared with a history of all commits: see `promises.py`. No error may reach a process, and queries must
hit again after each fault. A run continues until each act, fault and promise has had its turn, so a slow machine only
takes longer. A seed selects the faults and acts, but not their timing.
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
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import patches
from acts import Acts, Faults
from deployment import Deployment
from history import BUSY_PAIR, QUIET_PAIRS, Note, Tables, parts_of
from promises import (
    NEAR_STALENESS_SECONDS,
    STALENESS_SECONDS,
    Checker,
    Promise,
    Violation,
)
from servers import PATIENCE

# A run may take so much longer than it was asked to, in order to test everything or to find a violation.
OVERTIME_SECONDS = 10 * PATIENCE


def in_turns(rng: random.Random, names: Sequence[str]) -> Iterator[str]:
    """Each name has its turn before any is repeated."""
    return itertools.chain.from_iterable(rng.sample(names, len(names)) for _ in itertools.count())


class Run:
    def __init__(self, deployment: Deployment, rng: random.Random, faults: Sequence[str]) -> None:
        self.checker = Checker()
        self.counts: Counter[str] = Counter()
        """The faults, and those acts on quiet tables that have met a working cache."""
        self._deployment = deployment
        self._rng = rng
        self._acts = Acts(deployment, rng)
        self._faults = Faults(deployment, rng, self._acts)
        self._next_faults = in_turns(rng, faults)
        self._next_acts = in_turns(rng, Acts.ALL)

    def plan_round(self) -> tuple[str, dict[Tables, str]]:
        fault, rng = next(self._next_faults), self._rng
        if fault in Faults.MILD:
            acts = {it: next(self._next_acts) for it in QUIET_PAIRS} | {BUSY_PAIR: rng.choice(Acts.ALL)}
        else:
            acts = {it: rng.choice(Acts.WRITES) for it in rng.sample(QUIET_PAIRS, 2)}
        return fault, {rng.choice(parts_of(pair)): act for pair, act in acts.items()}

    def run_round(self, fault: str, acts: dict[Tables, str]) -> None:
        deployment = self._deployment
        with getattr(self._faults, fault)():
            for tables, act in acts.items():
                deployment.history.append(Note(time.monotonic(), f"{act} of {tables} during the fault {fault}"))
                self._read([tables])
                getattr(self._acts, act)(tables)
                self._read([tables])
                self.counts[act] += fault in Faults.MILD and not set(tables) & set(BUSY_PAIR)
            self._read(list(acts), time.monotonic() + NEAR_STALENESS_SECONDS)
            if fault != "none" and self._rng.random() < 0.3:
                self._read(list(acts), time.monotonic() + STALENESS_SECONDS)
            deployment.call_all("read", list(acts), True)
        deployment.wait_for_replica()
        self._read(list(acts), time.monotonic() + STALENESS_SECONDS)
        deployment.call_all("read", list(acts), True)
        self.counts[fault] += 1

    def wait_for_hits(self, statements: list[Tables]) -> None:
        deadline = time.monotonic() + 2 * PATIENCE
        waiting = {it.name for it in self._deployment.workers}
        while True:
            outcomes = self._read(statements)
            if not (waiting := {it for it in waiting if "hit" not in outcomes[it]}):
                return
            assert time.monotonic() < deadline, f"not tested: no hits: { {it: outcomes[it] for it in waiting} }"
            time.sleep(0.1)

    def untested(self) -> list[str]:
        checker = self.checker
        readers = itertools.product([it.name for it in self._deployment.workers], [False, True])
        return [
            *(it for it in (*Faults.ALL, *Acts.ALL) if not self.counts[it]),
            *(it.value for it in Promise if not checker.kept[it]),
            *(f"hits of {name}{' on the replica' * it}" for name, it in readers if not checker.hits[name, it]),
        ]

    def check(self) -> None:
        for event in self._deployment.history.new_events():
            self.checker.add(event)

    def print_counts(self) -> None:
        outcomes = self.checker.outcomes
        print(f"{outcomes.total()} reads:", *(f"{count:8} {it}" for it, count in outcomes.most_common()), sep="\n")
        print("promises that applied to a hit or miss:")
        print(*(f"{self.checker.kept[it]:8} {it.value}" for it in Promise), sep="\n")
        for names in (Faults.ALL, Acts.ALL):
            print(", ".join(f"{self.counts[it]} {it}" for it in names))

    def _read(self, statements: list[Tables], not_before: float = 0) -> dict[str, list[str]]:
        time.sleep(max(0, not_before - time.monotonic()))
        outcomes = self._deployment.call_all("read", statements, False)
        self.check()
        return outcomes


def run_rounds(run: Run, seconds: int, is_complete: bool) -> None:
    """Raises `Violation`. Returns only if `is_complete`: all rules are in force."""
    start = time.monotonic()
    run.wait_for_hits(QUIET_PAIRS)
    while (elapsed := time.monotonic() - start) < seconds or run.untested() or not is_complete:
        lacking = ", ".join(run.untested()) if is_complete else "no violation without the rule"
        assert elapsed < seconds + OVERTIME_SECONDS, f"not tested: {lacking}"
        fault, acts = run.plan_round()
        print(f"{elapsed:4.0f} s: {fault}: {', '.join(acts.values())}", flush=True)
        run.run_round(fault, acts)
        run.wait_for_hits(QUIET_PAIRS[:1])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, help="a new folder for the logs and the history")
    parser.add_argument("--seconds", type=int, default=0, help="after one fault of each kind, continue until then")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32), help="selects the faults and acts")
    rules = " ".join(f"{number}: {it.__doc__}" for number, it in patches.WITHOUT.items())
    text = f"switch off a rule of the library, and succeed only after a violation. {rules}"
    parser.add_argument("--without", type=int, choices=patches.WITHOUT, metavar="RULE", help=text)
    options = parser.parse_args()
    folder = options.out or Path(tempfile.mkdtemp(prefix="queries-"))
    folder.mkdir(parents=True, exist_ok=not options.out)
    logging.basicConfig(filename=folder / "installation.log", format="%(asctime)s %(message)s")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    variables = [f"{it}={os.environ[it]}" for it in ("PYTHONPATH", "HOARD_BIN") if it in os.environ]
    flags = [f"--{it}={value}" for it in ("seed", "seconds", "without") if (value := vars(options)[it]) is not None]
    print(f"the logs are in {folder}; replay: {shlex.join(['env', *variables, sys.executable, sys.argv[0], *flags])}")
    if options.without:
        patches.WITHOUT[options.without]()
    rng = random.Random(options.seed)
    with contextlib.ExitStack() as stack:
        deployment = Deployment(stack, folder, rng, options.without)
        # The other faults would only delay the violation.
        run = Run(deployment, rng, Faults.MILD if options.without else Faults.ALL)
        start = time.monotonic()
        try:
            run_rounds(run, options.seconds, is_complete=not options.without)
        except Violation as violation:
            if not options.without:
                raise
            print(f"without rule {options.without}, after {time.monotonic() - start:.0f} s: {violation}")
        else:
            run.print_counts()


if __name__ == "__main__":
    main()
