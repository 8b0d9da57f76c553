"""`Writes` at `memory://`."""

import os
import random
from decimal import Decimal

import pytest
from servers import PATIENCE
from test_writes import ID, NOON, POST, POSTS, connect  # noqa: F401

from scatterhoard import Full, Json, Refused, Writes
from scatterhoard.writes import RecordedWrite


def random_operation(choose):
    """Returns a method, and its arguments after the row."""
    element = choose([1, 1.0, True, None, "ü", 2**70, {"a": 1, "b": [2]}, {"b": [2], "a": 1}, {"$bytes": "00"}])
    columns = choose([{"likes": 3}, {"tags": [element]}, {"seen": {"$json": element}}, {"title": "Tea"}])
    return choose(
        [
            *((it, choose(["likes", "price", "ratio"]), choose([0, 2, 3])) for it in ("add", "mul", "set")),
            *((it, "tags", element) for it in ("push", "push", "remove", "remove")),
            ("set_member", "seen", choose(["a", "$json"]), element),
            ("remove_member", "seen", choose(["a", "$json"])),
            choose([("clear", "tags"), ("put", columns), ("update", columns), ("delete",)]),
        ]
    )


@pytest.mark.parametrize("seed", [int(os.environ.get("HOARD_TEST_SEED", "1"))])
def test_a_load_equals_that_of_a_cluster(node, name, seed):
    both, choose = [Writes(it, name, timeout=PATIENCE) for it in (node.url(), "memory://")], random.Random(seed).choice
    for number in range(25):
        stored = choose([None, {"likes": 1, "price": Decimal("-0.50"), "ratio": 0.5, "tags": [1, 1.0], "seen": None}])
        row = POSTS.row(number)
        for _ in range(8):
            (method, *arguments), target = random_operation(choose), choose([row, row, row.or_insert(likes=7)])
            for writes in both:
                getattr(writes, method)(target, *arguments)
        real, simulated = (writes.load(row, lambda _, it=stored: (it, None)) for writes in both)
        assert simulated == real


def test_operations_are_recorded_until_a_test_takes_them(connect, name):  # noqa: F811
    writes = connect("memory://")
    writes.add(POSTS.row("17").or_insert(at=NOON), "likes", 2)
    writes.update(POST, {"other": ID, "word": Json(None)})
    writes.remove_member(POST, "seen", "")
    writes.wait_until_written()
    assert writes.load(POST, lambda _: ({"likes": 1}, None))["likes"] == 3
    with pytest.raises(Refused, match="ADD to likes"):
        writes.load(POST, lambda _: ({"likes": "many"}, None))
    assert Writes("memory://other", name).take_recorded() == []
    assert Writes("memory://", name).take_recorded() == [
        RecordedWrite("add", "posts", {"id": 17}, "likes", 2, initial={"at": NOON}),
        RecordedWrite("update", "posts", {"id": 17}, value={"other": str(ID), "word": None}),
        RecordedWrite("remove_member", "posts", {"id": 17}, "seen", ""),
    ]
    assert writes.load(POST, lambda _: (None, None)) is None


def test_only_memory_records_and_it_has_a_limit(node, name, monkeypatch):
    with pytest.raises(ValueError, match="only a queue with the URL memory"):
        Writes(node.url()).take_recorded()
    with pytest.raises(ValueError, match="the only URL"):
        Writes([node.url(), "memory://"])
    monkeypatch.setattr("scatterhoard._writes.memory_queue.RECORDED_COUNT_MAX", 1)
    Writes("memory://", name).delete(POST)
    with pytest.raises(Full, match="take_recorded"):
        Writes("memory://", name).delete(POST)
