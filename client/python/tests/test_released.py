"""The keys, the values and the interface of release 0.1.2."""

import json
import os
import subprocess
import sys

import entries
from loads import never
from servers import PORT, ROOT

from scatterhoard._codec import Codec

FOLDER = ROOT / "tests/recorded/0.1.2/python"
RECORDED = json.loads((FOLDER / "entries.json").read_text())


def test_the_entries_of_the_release_are_found_and_read(node):
    with node.client(3) as client:
        for label, value, get_or_load in entries.entries(node.url(3)):
            for key, stored in RECORDED[label].items():
                client.set(key.encode("latin-1"), bytes.fromhex(stored))
                assert repr(get_or_load(never)) == repr(value), label


def test_entries_are_written_as_the_release_wrote_them(node):
    def content(stored):
        """The bytes of pickle and zstd depend on their versions."""
        codec = {"84": "pickle", "94": "pickle", "90": "msgpack", "91": "json"}.get(stored[:2])
        return (stored[:2], Codec(codec).decode(bytes.fromhex(stored))) if codec else stored

    def contents(recorded):
        return {(label, key): content(stored) for label, it in recorded.items() for key, stored in it.items()}

    assert contents(entries.record(node.url(4))) == contents(RECORDED)


def test_a_program_for_the_release_runs(node):
    command = [sys.executable, FOLDER / "program.py", node.url(5), f"redis://127.0.0.1:{PORT + 8}"]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": str(ROOT / "client/python/src")}, check=True)
