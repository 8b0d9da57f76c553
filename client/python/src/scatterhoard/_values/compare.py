"""Compares decoded values by their content.

`==` cannot do that: Django's models compare only their primary keys, most other objects their identity, and NaN differs
from itself. Neither can stored bytes, which depend on the order of dicts and sets, and with pickle on shared objects.
"""

import pickle
import sys
from collections.abc import Iterable, Iterator
from typing import Any

from .._interruption import raise_interruption


def have_same_content(value: Any, other: Any) -> bool:
    pairs = [(value, other)]
    # For cycles. It keeps temporary objects alive, so that their ids stay unique.
    seen = {}
    while pairs:
        one, two = pair = pairs.pop()
        if one is two or (id(one), id(two)) in seen:
            continue
        # JavaScript stores 1.0 as 1.
        if type(one) is not type(two) and {type(one), type(two)} != {int, float}:
            return False
        parts, others = _parts(one, two)
        if parts is None or others is None:
            if one != two and (one == one or two == two):
                return False
        elif len(parts) != len(others):
            return False
        else:
            seen[id(one), id(two)] = pair
            pairs += zip(parts, others, strict=True)
    return True


def _parts(one: Any, two: Any) -> tuple[list[Any] | None, list[Any] | None]:
    """Returns the corresponding parts of two objects of one type, if they have any."""
    if isinstance(one, int | float | str | bytes | type):
        return None, None
    if isinstance(one, dict | set | frozenset):
        if set(one) == set(two):
            equal = {it: it for it in two}
            keys, others = list(one), [equal[it] for it in one]
        else:
            keys, others = sorted(one, key=pickle.dumps), sorted(two, key=pickle.dumps)
        if isinstance(one, dict):
            return [*keys, *map(one.get, keys)], [*others, *map(two.get, others)]
        return keys, others
    # Only the rows of a query count. Its parameters may have the current time.
    query: type[Iterable[Any]] = getattr(sys.modules.get("django.db.models"), "QuerySet", list)
    if isinstance(one, (list, tuple, query)):
        return list(one), list(two)
    # Of the state of a model, only its related objects count. It may have been read from any replica.
    if type(one) is getattr(sys.modules.get("django.db.models.base"), "ModelState", None):
        return [one.fields_cache], [two.fields_cache]
    return _state(one), _state(two)


def _state(value: Any) -> list[Any] | None:
    """Returns the data that pickle would store."""
    try:
        reduced = value.__reduce_ex__(4)
    except TypeError as error:
        raise_interruption(error)
        return None
    return None if isinstance(reduced, str) else [list(it) if isinstance(it, Iterator) else it for it in reduced[1:]]
