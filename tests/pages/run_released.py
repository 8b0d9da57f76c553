"""Runs the examples of a release's manual against the current packages and programs.

A copy of the repository gets the manual and the examples of the release. The tests of the current manual then run in
that copy, but only for the files whose code has changed since: for the others they would repeat their own runs.

`scripts/test examples` runs it with all that those tests need.
"""

import argparse
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from released_manual import DIFFERENCES, PATHS, ROOT, extract

PYTHON = shlex.quote(sys.executable)
FOLLOW = f"{PYTHON} tests/pages/run.py {{}}"
PYTEST = f"cd client/python && {PYTHON} -m pytest --quiet -p no:cacheprovider"
NODE = "cd client/js && node --test-reporter=spec"
PACKAGED_MODULES = "client/js/test/packaged/node_modules"
# Patterns of files, and the command that tests such a file. It gets the path in place of {}.
CHECKS = [
    ("README.md client/js/README.md docs/choosing.md docs/tutorials/rust.md", FOLLOW),
    ("docs/library/ids.md docs/library/python.md docs/library/testing-writes.md", FOLLOW),
    ("docs/library/python.md", f"{PYTEST} tests/test_installed.py tests/test_*writes.py -k example_of_the_manual"),
    ("client/python/examples/* examples/django/*", f"{PYTEST} tests/test_installed.py"),
    ("docs/library/javascript.md", f"{NODE} test/manual.test.js"),
    ("docs/library/monitoring.md", f"{NODE} test/dashboard.test.js"),
]
# These install packages, or wait for many failovers.
LONG_CHECKS = [
    ("docs/getting-started.md docs/tutorials/javascript.md docs/tutorials/python.md docs/guides/*.md", FOLLOW),
    ("docs/concepts/cluster.md", FOLLOW),
    ("docs/operate/load-balancers.md", f"{PYTHON} tests/pages/load_balancer.py"),
    ("docs/library/nextjs.md", f"{NODE} test/packaged/next.test.js"),
    ("docs/migrate/migration.md", '"$LIBRARIES_PYTHON" tests/libraries/migration.py --port $HOARD_TEST_PORT --out run'),
]


def copy_repository(folder: Path) -> None:
    """Omits the manual and the examples. Shares the packages that are installed or built for JavaScript."""
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *(f":!/{it}" for it in PATHS)]
    for name in subprocess.check_output(listing, cwd=ROOT, text=True).split("\0"):
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, folder / name)
    shutil.copytree(ROOT / "client/js/dist", folder / "client/js/dist")
    (folder / "client/js/node_modules").symlink_to(ROOT / "client/js/node_modules")


def code_of(file: Path) -> list[str]:
    if not file.exists():
        return []
    text = file.read_text(encoding="utf-8")
    return re.findall(r"^```.*?^```", text, re.DOTALL | re.MULTILINE) if file.suffix == ".md" else [text]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="the release")
    parser.add_argument("--long", action="store_true", help="also the tutorials and guides")
    parser.add_argument("--unchanged", action="store_true", help="also the files whose code has not changed")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        copy = Path(name)
        copy_repository(copy)
        extract(options.commit, copy)
        if options.long:
            # Not a link, because their tests install another package there.
            shutil.copytree(ROOT / PACKAGED_MODULES, copy / PACKAGED_MODULES, symlinks=True)
        # The files of each command.
        commands: dict[str, list[str]] = {}
        for patterns, command in CHECKS + (LONG_CHECKS if options.long else []):
            for pattern in patterns.split():
                files = [str(it.relative_to(copy)) for it in sorted(copy.glob(pattern))]
                if not files:
                    sys.exit(f"{options.commit} has no {pattern}")
                for file in files:
                    if options.unchanged or code_of(copy / file) != code_of(ROOT / file):
                        commands.setdefault(command.replace("{}", file), []).append(file)
                    else:
                        print(f"unchanged since {options.commit}: {file}", flush=True)
        for command, files in commands.items():
            print(f"running {', '.join(files)} of {options.commit}", flush=True)
            if subprocess.call(command, shell=True, cwd=copy):
                sys.exit(f"failed: {', '.join(files)} of {options.commit}. If that is intended, see {DIFFERENCES}.")


if __name__ == "__main__":
    main()
