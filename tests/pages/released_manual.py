"""Extracts the manual and the examples of a release from the git history.

Applies the edits of tests/released-differences.toml, which a user of that release must make, too.
"""

import argparse
import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DIFFERENCES = "tests/released-differences.toml"
PATHS = [
    "README.md",
    "docs",
    "examples",
    "client/examples",
    "client/js/README.md",
    "client/python/examples",
    "client/writes/examples",
]


def extract(commit: str, folder: Path) -> None:
    archive = subprocess.run(["git", "archive", commit, *PATHS], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        sys.exit(f"cannot read the commit {commit}; if this clone is shallow, run: git fetch --unshallow")
    # With the present time, so that cargo reuses no result for other edits.
    subprocess.run(["tar", "--extract", "--touch"], input=archive.stdout, cwd=folder, check=True)
    releases = tomllib.loads((ROOT / DIFFERENCES).read_text(encoding="utf-8"))
    if commit not in releases:
        sys.exit(f"{DIFFERENCES} has no tables for {commit}")
    for edit in releases[commit].get("examples", []):
        if edit.keys() != {"file", "old", "new", "reason"} or not edit["reason"].strip():
            sys.exit(f"{DIFFERENCES}: an edit needs file, old, new and reason: {edit}")
        path = folder / edit["file"]
        if not path.is_file() or edit["old"] not in (text := path.read_text(encoding="utf-8")):
            sys.exit(f"{DIFFERENCES}: {edit['file']} of {commit} does not contain {edit['old']!r}")
        path.write_text(text.replace(edit["old"], edit["new"]), encoding="utf-8")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("folder", type=Path, help="an existing folder")
    extract(**vars(parser.parse_args()))
