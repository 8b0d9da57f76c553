"""The keys and the values of earlier releases."""

import importlib
import json
import os
import pickle
import re
import subprocess
import sys

import pytest
from databases import Sqlite, working
from loads import never
from servers import ROOT

from scatterhoard import Writes, ids
from scatterhoard._values.format import zstd

# The suffixes of their modules, whose names are part of keys and values.
RELEASES = {"0.1.2": "", "0.1.3": "_0_1_3", "0.1.4": "_0_1_4", "0.1.5": "_0_1_5", "0.1.6": "_0_1_6"}
DATABASE = 3
# The start of its frame, random bytes, and the digest of the tags.
STAMP = re.compile(rb"(\x51\x2a\x4d\x18\x18\0\0\0).{12}(.{12})\Z", re.DOTALL)
# The holder in the claim of a worker id is random, or 0 after its release.
HOLDER = re.compile(r'(?<="01)(?!0{16})\w{16}')
# Its arguments have a dict with several items. The release did not record their order, so its entry is a miss.
WITHOUT_ORDER = "call 28"
# The attempts to delete the row "17", as MONITOR shows them.
REPEATED_WRITE = re.compile(r'^(.* "keys" "\{\\"id\\":\\"17\\"\}" .*\n)\1+', re.MULTILINE)


def parse(text):
    """Bytes are hexadecimal, and `61*1000` is one byte 1,000 times."""
    return bytes.fromhex(re.sub(r"(\w\w)\*(\d+)", lambda it: it[1] * int(it[2]), text))


class Release:
    def __init__(self, version, monkeypatch):
        self.folder = folder = ROOT / "tests/recorded" / version / "python"
        monkeypatch.syspath_prepend(folder)
        self.module = importlib.import_module(f"entries{RELEASES[version]}")
        self.suffix = RELEASES[version]
        self.recorded = json.loads((folder / "entries.json").read_text())

    def restore(self, label, client):
        """Returns false for a missing value, which has no key."""
        for key, stored in self.recorded[label].items():
            client.set(key.encode("latin-1"), parse(stored))
        return bool(self.recorded[label])


@pytest.fixture(params=RELEASES)
def release(request, monkeypatch):
    return Release(request.param, monkeypatch)


@pytest.fixture
def client(node):
    with node.client(DATABASE) as client:
        yield client


@pytest.fixture
def url(node, client):
    client.flushdb()
    return node.url(DATABASE)


def run(*program):
    variables = os.environ | {"PYTHONPATH": str(ROOT / "client/python/src")}
    return subprocess.check_output([sys.executable, *program], env=variables, text=True)


def content(stored):
    """Returns the header, the body, and the frames after it. The bytes of pickle and zstd depend on their versions."""
    stored = STAMP.sub(rb"\1\2", stored)
    header, body, frames = stored[0], stored[1:], b""
    if header & 0xF0 == 0x90:
        length = int.from_bytes(stored[1:5], "little")
        if length == 0:
            return header, None, stored[5:]
        decompressor = zstd.ZstdDecompressor()
        body, frames = decompressor.decompress(stored[5:]), decompressor.unused_data
        assert len(body) == length
    return header, repr(pickle.loads(body)) if header in (0x84, 0x94) else body, frames


def test_the_entries_of_the_release_are_found_and_read(release, url, client):
    for label, value, get_or_load in release.module.entries(url):
        if label == WITHOUT_ORDER:
            assert release.restore(label, client) and get_or_load(lambda: None) is None
        elif release.restore(label, client):
            assert repr(get_or_load(never)) == repr(value), label


@pytest.mark.parametrize("release", ["0.1.3"], indirect=True)
def test_the_marker_of_a_slow_load_is_no_value(release, url, client):
    cache = release.module.backend(url)
    assert release.restore("marker", client)
    assert cache.keys("*") == []
    assert cache.add("slow", 1)
    assert client.dbsize() == 1


@pytest.mark.parametrize("release", ["0.1.5"], indirect=True)
def test_a_stored_row_keeps_its_group_and_its_initial_values(release, name):
    writes = Writes("memory://", name)
    writes.add(pickle.loads(parse(release.recorded["row"]["pickle:row"])[1:]), "likes")
    writes.add(release.module.OBJECTS["row"], "likes")
    stored, new = writes.take_recorded()
    assert stored == new


def test_entries_are_written_as_the_release_wrote_them(release, url):
    def contents(recorded):
        entries = {(label, key): content(parse(it[key])) for label, it in recorded.items() for key in it}
        return {(label, key): it[1] if label == WITHOUT_ORDER else it for (label, key), it in entries.items()}

    assert contents(release.module.record(url)) == contents(release.recorded)


@pytest.mark.parametrize("release", ["0.1.4"], indirect=True)
def test_entries_without_compression_have_the_same_blocks(release, url):
    def plain(recorded):
        labels = [it for it in recorded if it.startswith("plain msgpack")]
        return [STAMP.sub(rb"\1\2", parse(it)) for label in labels for it in recorded[label].values()]

    assert plain(release.module.record(url)) == plain(release.recorded) != []


@pytest.mark.parametrize("release", ["0.1.4", "0.1.5"], indirect=True)
def test_rows_and_operations_are_sent_as_the_release_sent_them(release, url, tmp_path):
    # A program names one row by 17 and by "17". It repeats its second write until a worker has taken the first.
    with working(Sqlite(tmp_path / "app.db"), [url], "default", ["unused"], tmp_path):
        sent = run(release.folder / f"writes{release.suffix}.py", url)
    assert REPEATED_WRITE.sub(r"\1", sent) == (release.folder / "writes.commands").read_text()


@pytest.mark.parametrize("release", ["0.1.5"], indirect=True)
def test_generators_create_the_ids_and_the_claims_of_the_release(release, url):
    recorded = (release.folder / "ids.json").read_text()
    assert HOLDER.sub("", run(release.folder / "ids_0_1_5.py", url, "0")) == HOLDER.sub("", recorded)


@pytest.mark.parametrize("release", ["0.1.5"], indirect=True)
@pytest.mark.parametrize(("later_ms", "worker_ids"), [(1, [8, 8, 9]), (599_999, [8, 8, 9]), (600_000, [7, 7, 8])])
def test_a_worker_id_is_taken_only_after_its_release_or_its_lease(release, url, client, later_ms, worker_ids):
    recorded = json.loads((release.folder / "ids.json").read_text())
    for key, claim in recorded["keys"].items():
        client.set(key.encode("latin-1"), parse(claim))
    later = json.loads(run(release.folder / "ids_0_1_5.py", url, str(later_ms)))["ids"]
    assert [ids.parse(it).number for it in later] == worker_ids
    assert min(later) > max(recorded["ids"])
