"""Runs the scenarios of this folder with the cache of each library, against real nodes. See README.md."""

import argparse
import asyncio
import contextlib
import itertools
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[2] / it) for it in ("client/python/tests", "tests/launch/python")]

from nodes import join_flag, wait_until_ready
from processes import COMMANDS, Driver
from servers import PATIENCE, PORT, Node
from steps import Run, process_names

# Most runs wait most of the time.
CONCURRENT_RUNS = 16


@dataclass
class Scenario:
    file: str
    title: str
    languages: list[str]
    """Those that process A may have."""
    steps: list[tuple[int, str]] = field(default_factory=list)
    """With the numbers of their lines."""
    variants: list[str] = field(default_factory=lambda: [""])
    mixes_languages: bool = True

    def casts(self, languages: list[str]) -> Iterator[dict[str, str]]:
        """Assigns languages to the processes: one to all, and then different ones."""
        names = process_names([*self.variants, *(step for _, step in self.steps)])
        for index, language in enumerate(languages):
            if language in self.languages:
                yield dict.fromkeys(names, language)
                if self.mixes_languages and len(names) > 1 and len(languages) > 1:
                    yield dict(zip(names, itertools.cycle(languages[index:] + languages[:index])))


def parse(path: Path) -> list[Scenario]:
    scenarios: list[Scenario] = []
    for number, line in enumerate(path.read_text().splitlines(), 1):
        text = line.strip()
        if not text or text.startswith("#"):
            continue
        if not line.startswith(" "):
            scenarios.append(Scenario(path.name, text, list(COMMANDS)))
        elif text.startswith("only if A is "):
            scenarios[-1].languages = parse_languages(text.removeprefix("only if A is "))
        elif text.startswith("only if all are one of "):
            scenarios[-1].languages = parse_languages(text.removeprefix("only if all are one of "))
            scenarios[-1].mixes_languages = False
        elif text.startswith("with EACH of "):
            scenarios[-1].variants = text.removeprefix("with EACH of ").split(" | ")
        else:
            scenarios[-1].steps.append((number, text))
    return scenarios


def parse_languages(text: str) -> list[str]:
    languages = text.replace(",", " ").split()
    if unknown := set(languages) - COMMANDS.keys():
        raise argparse.ArgumentTypeError(f"unknown language {min(unknown)}; there are {', '.join(COMMANDS)}")
    return languages


async def play(scenario: Scenario, variant: str, run: Run, patience: float) -> bool:
    """Returns true if the run has passed, and prints the cause otherwise."""
    steps = [*scenario.steps, (scenario.steps[-1][0], "no other loader has started")]
    async with contextlib.aclosing(run):
        for number, step in steps:
            step = step.replace("EACH", variant)
            try:
                await asyncio.wait_for(run.execute(step), patience)
            except (AssertionError, TimeoutError) as error:
                cause = str(error) or f"not within {patience:g} s"
                print(
                    f"FAILED {scenario.title} {variant}\n  {scenario.file}:{number}: {step}\n  {cause}\n{run}",
                    flush=True,
                )
                return False
    return True


async def play_all(scenarios: list[Scenario], options: argparse.Namespace, nodes: list[Node], logs: Path) -> list[bool]:
    turns = asyncio.Semaphore(CONCURRENT_RUNS)
    drivers: dict[str, Driver] = {}

    async def play_in_turn(scenario: Scenario, variant: str, cast: dict[str, str]) -> bool:
        async with turns:
            run = Run({name: drivers[language] for name, language in cast.items()}, nodes)
            return await play(scenario, variant, run, options.patience)

    async with contextlib.AsyncExitStack() as stack:
        for language in options.languages:
            drivers[language] = await stack.enter_async_context(Driver.running(language, logs))
        runs = [(it, variant, cast) for it in scenarios for variant in it.variants for cast in it.casts(list(drivers))]
        return await asyncio.gather(*itertools.starmap(play_in_turn, runs))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="run only the scenarios with one of these in their title or file name")
    parser.add_argument("--languages", type=parse_languages, default=",".join(COMMANDS), help="default: %(default)s")
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=1, help="default: %(default)s")
    parser.add_argument("--patience", type=float, default=PATIENCE, help="seconds for a step; default: %(default)s")
    parser.add_argument("--logs", type=Path, help="an existing folder that keeps the warnings of the libraries")
    options = parser.parse_args()
    scenarios = [it for path in sorted(Path(__file__).parent.glob("*.txt")) for it in parse(path)]
    scenarios = [it for it in scenarios if any(word in f"{it.file} {it.title}" for word in options.words or [""])]
    if not any(any(it.casts(options.languages)) for it in scenarios):
        parser.error("no scenario has these words and languages")
    join = [join_flag(range(PORT, PORT + options.nodes))] if options.nodes > 1 else []
    flags = ["--partitions", "3", "--max-value", "64kb", *join]
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(Node(Path(folder), offset, *flags)) for offset in range(options.nodes)]
        wait_until_ready(nodes)
        results = asyncio.run(play_all(scenarios, options, nodes, options.logs or Path(folder)))
    print(f"{sum(results)} of {len(results)} runs of {len(scenarios)} scenarios passed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
