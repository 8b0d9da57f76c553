"""Runs the commands of README.md and docs/getting-started.md, and compares their output with the pages.

Only ports, the folder of the cluster and the path of the example differ. The line `…` stands for any lines.
A comment after `print` begins with its output. Also restarts the node of the first command of docs/choosing.md.
HOARD_BIN is the path of hoard.
"""

import argparse
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
README = (ROOT / "README.md").read_text(encoding="utf-8")
PAGE = (ROOT / "docs/getting-started.md").read_text(encoding="utf-8")
EXAMPLE = ROOT / "client/examples/cached.rs"
CARGO_RUN = "cargo run -q -p scatterhoard-client --example cached --"
TIMEOUT_SECONDS = 120
# On a busy machine, a failover can take longer than the second for which a command waits.
FAILOVER_SECONDS = 15


def blocks(page: str, language: str) -> list[str]:
    return re.findall(f"```{language}\n(.*?)```", page, re.DOTALL)


def steps(page: str) -> list[tuple[str, str]]:
    """Returns each command with its expected output."""
    return re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", "".join(blocks(page, "console")), re.MULTILINE)


def move_ports(text: str, port: int) -> str:
    return re.sub(r"\b[789]00\d\b", lambda it: str(int(it[0]) - 7001 + port), text)


def adapt(command: str, port: int, folder: str, example: str) -> list[str]:
    words = shlex.split(move_ports(command, port).replace(CARGO_RUN, shlex.quote(example)), comments=True)
    if words[0] == "scripts/cluster":
        return [*words, "--dir", folder, *(["--port", str(port)] if words[1] == "up" else [])]
    if words[0] == "redis-cli":
        return [words[0], "--no-raw", *words[1:]]
    return words


def run(words: list[str]) -> str:
    deadline = time.monotonic() + FAILOVER_SECONDS
    while True:
        done = subprocess.run(words, cwd=ROOT, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_SECONDS, check=True)
        if not done.stdout.startswith("(error) CLUSTERDOWN") or time.monotonic() > deadline:
            return done.stdout
        time.sleep(0.2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--port", type=int, required=True, help="the first port of the cluster")
    parser.add_argument("--example", required=True, help="the built example")
    args = parser.parse_args()
    if blocks(PAGE, "rust,no_run") != [EXAMPLE.read_text(encoding="utf-8").split("\n\n", 1)[1]]:
        sys.exit(f"the program of the page differs from {EXAMPLE}")
    for page in (README, PAGE):
        follow(page, args.port, args.example)
    restart_recipe(args.port)


def restart_recipe(port: int) -> None:
    recipe = blocks((ROOT / "docs/choosing.md").read_text(encoding="utf-8"), "sh")[0]
    hoard = os.path.abspath(os.environ["HOARD_BIN"])
    words = [hoard, *shlex.split(recipe.replace("\\\n", ""))[1:], f"--any-key=127.0.0.1:{port}", "--state-dir=state"]
    with tempfile.TemporaryDirectory() as folder:
        for count in ("1", "2"):
            with subprocess.Popen(words, cwd=folder) as node:
                try:
                    run([hoard, "ready", "--wait=1m", f"--http={port + 2000}"])
                    found = [run(["redis-cli", "-p", str(port), "-n", it, "incr", "k"]) for it in ("0", "1")]
                    # The cluster port serves the sharded database.
                    found.append(run(["redis-cli", "-p", str(port + 1000), "get", "k"]))
                finally:
                    node.kill()
            if found != [f"{count}\n"] * 3:
                sys.exit(f"start {count} of the recipe has the counters {found}")


def compare(expected: str, output: str) -> None:
    if not re.fullmatch(re.escape(expected).replace(re.escape("…\n"), "(?:.*\n)*"), output):
        sys.exit(f"the page has:\n{expected}the output is:\n{output}")


def follow(page: str, port: int, example: str) -> None:
    if not steps(page):
        sys.exit("the page has no commands")
    with tempfile.TemporaryDirectory() as folder:
        try:
            for command, expected in steps(page):
                print(f"$ {command}", flush=True)
                compare(expected, run(adapt(command, port, folder, example)))
            for program in blocks(page, "python"):
                # During a change of leaders, a cache may call its loader instead of waiting.
                run([os.environ["HOARD_BIN"], "ready", "--wait=1m", f"--http={port + 2000}"])
                lines = re.findall(r"^print.*# ([^,\n]*)", program, re.MULTILINE)
                compare("\n".join([*lines, ""]), run([sys.executable, "-c", move_ports(program, port)]))
        finally:
            run(["scripts/cluster", "down", "--dir", folder])


if __name__ == "__main__":
    main()
