"""Caches and cached functions that are copied, or sent to other processes."""

import asyncio
import copy
import os
import pickle
import subprocess
import sys

import pytest
from loads import near_hit
from servers import ROOT

from scatterhoard import AsyncCache
from scatterhoard.django import ScatterhoardCache

# joblib, Dask and Ray send the definitions of a script like this.
SCRIPT = """
import cloudpickle, dataclasses, enum, scatterhoard, subprocess, sys

cache = scatterhoard.Cache(*sys.argv[1:], timeout=90)

@dataclasses.dataclass
class Point:
    x: int

    @cache.cached
    def moved(self, by) -> "Point":
        return Point(self.x + by)

@cache.cached
def double(point: Point) -> "list[Point]":
    return [point, point]

def create():
    @dataclasses.dataclass
    class Local:
        class Size(enum.Enum):
            SMALL = 1

        size: Size

    @cache.cached
    def local(size) -> dict[str, Local | None]:
        return {"a": Local(Local.Size(size))}

    return local

local = create()

def work():
    assert double(Point(1)) == double(Point(1)) == [Point(1)] * 2 and Point(1).moved(1) == Point(2)
    assert cache.stats().loads == 2 and double.invalidate(Point(7))
    assert local(1)["a"].size.name == "SMALL"

local(1)
double(Point(7))
worker = "import pickle, sys; pickle.load(sys.stdin.buffer)()"
subprocess.run([sys.executable, "-c", worker], input=cloudpickle.dumps(work), check=True)
assert double.invalidate(Point(1)) and Point(1).moved.invalidate(1)
"""


@pytest.mark.parametrize("clone", [copy.copy, copy.deepcopy, lambda it: pickle.loads(pickle.dumps(it))])
def test_a_copy_shares_the_state_of_its_cache(cache, name, clone):
    cache.set(1, "old")
    other = clone(cache)
    assert near_hit(cache, lambda: other.get(1)) == "old"
    typed = AsyncCache("memory://", name, type=set[int])
    asyncio.run(typed.set(1, {1}))
    assert asyncio.run(clone(typed).get(1)) == {1}
    backend = ScatterhoardCache("memory://", {"OPTIONS": {"name": name}})
    assert clone(backend).add("count", 1) and backend.incr("count") == 2


def test_the_functions_of_a_script_have_the_same_keys_in_a_worker(node, name, tmp_path):
    (tmp_path / "job.py").write_text(SCRIPT)
    path = os.pathsep.join([str(ROOT / "client/python/src"), *sys.path])
    command = [sys.executable, tmp_path / "job.py", node.url(), name]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": path}, check=True)
