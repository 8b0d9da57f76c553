"""Keeps the variables of a refreshed loader. Otherwise `lambda: select(id)` would see the `id` of a later key.

Unlike a verification, a refresh lasts, so it must follow shared state, such as a connection that is replaced. Variables
of modules, and those assigned with `nonlocal`, are therefore kept only if they vary with the key.
"""

import contextlib
import copy
import dis
import functools
import inspect
import sys
from collections.abc import Iterator
from types import CellType, CodeType, FrameType, FunctionType
from typing import Any

CODES_COUNT_MAX = 1024
LOADS = "LOAD_NAME", "LOAD_GLOBAL", "LOAD_DEREF"
STORES = "STORE_NAME", "STORE_GLOBAL", "STORE_DEREF"
ENDS_OF_BLOCKS = "RETURN_VALUE", "RETURN_CONST", "RAISE_VARARGS", "RERAISE", "JUMP_FORWARD", "JUMP_BACKWARD"


class Unbindable(Exception):
    """A copy of the function would lose its assignments."""


class _Globals(dict[str, Any]):
    """The kept variables of a module. The others are looked up at each use."""

    def __init__(self, module: dict[str, Any]) -> None:
        # Imports and warnings read these directly.
        super().__init__({name: it for name, it in module.copy().items() if name.startswith("__")})
        self._module = module

    def __missing__(self, name: str) -> Any:
        return self._module[name]


def bind(value: Any, copies: dict[FunctionType, FunctionType]) -> Any:
    """Returns a copy of a loader, which uses copies of the functions in its variables. Other values are unchanged."""
    if type(value) is functools.partial:
        keywords = {name: bind(it, copies) for name, it in value.keywords.items()}
        return functools.partial(bind(value.func, copies), *(bind(it, copies) for it in value.args), **keywords)
    if type(value) is getattr(sys.modules.get("asgiref.sync"), "SyncToAsync", None):
        value = copy.copy(value)
        value.func = bind(value.func, copies)
    return (copies.get(value) or _bind_function(value, copies)) if type(value) is FunctionType else value


def _bind_function(function: FunctionType, copies: dict[FunctionType, FunctionType]) -> FunctionType:
    code, module, varying = function.__code__, function.__globals__, _varying_with_key(function)
    kept = [name for name in _names(code, "LOAD_GLOBAL") if _leads_to(varying, name, module, set())]
    if (kept and _names(code, "STORE_GLOBAL")) or varying & _names(code, "STORE_DEREF") & set(code.co_freevars):
        raise Unbindable(code.co_qualname)
    if not (kept or code.co_freevars):
        return function
    shared = (_names(code, "STORE_DEREF") | _names(_outermost(function), "STORE_DEREF")) - varying
    cells, values = dict(zip(code.co_freevars, function.__closure__ or (), strict=True)), {}
    for name in cells.keys() - shared:
        # A variable that has no value yet stays shared.
        with contextlib.suppress(ValueError):
            values[name], cells[name] = cells[name].cell_contents, CellType()
    scope = _Globals(module) if kept else module
    bound = copies[function] = FunctionType(code, scope, function.__name__, function.__defaults__, (*cells.values(),))
    bound.__kwdefaults__, bound.__dict__ = function.__kwdefaults__, function.__dict__
    scope.update({name: bind(module[name], copies) for name in kept})
    for name, value in values.items():
        cells[name].cell_contents = bind(value, copies)
    return bound


def _leads_to(varying: set[str], name: str, module: dict[str, Any], seen: set[str]) -> bool:
    """Returns true for a varying variable of the module, and for its functions that read one."""
    if name in seen or name not in module:
        return False
    seen.add(name)
    is_own = type(value := module[name]) is FunctionType and value.__globals__ is module
    read = _names(value.__code__, "LOAD_GLOBAL") if is_own else ()
    return name in varying or any(_leads_to(varying, it, module, seen) for it in read)


def _outermost(function: FunctionType) -> CodeType:
    """Returns the code of the function around this one, if its name finds it."""
    first, *path = function.__code__.co_qualname.partition(".<locals>")[0].split(".")
    outer: Any = function.__globals__.get(first)
    for name in path:
        outer = getattr(outer, name, None)
    return getattr(inspect.unwrap(outer), "__code__", function.__code__)


@functools.lru_cache(CODES_COUNT_MAX)
def _names(code: CodeType, operation: str) -> frozenset[str]:
    """Returns the outer variables with this operation, also those of inner functions."""
    own = frozenset(it.argval for it in dis.get_instructions(code) if it.opname == operation) - set(code.co_cellvars)
    return own.union(*(_names(it, operation) for it in code.co_consts if isinstance(it, CodeType)))


def _varying_with_key(function: FunctionType) -> set[str]:
    """Returns the variables in the arguments of the running calls that their code also assigns. If a loop around such a
    call assigns one of them, all variables of that loop count."""
    read, assigned, loops = set[str](), set[str](), []
    frame: FrameType | None = sys._getframe()
    while frame:
        if frame.f_globals is function.__globals__:
            arguments, in_loop, reassigned = _call_site(frame.f_code, frame.f_lasti)
            read |= arguments
            assigned |= reassigned
            loops.append(in_loop)
        frame = frame.f_back
    return (read & assigned).union(*(it for it in loops if it & read))


@functools.lru_cache(CODES_COUNT_MAX)
def _call_site(code: CodeType, offset: int) -> tuple[set[str], set[str], set[str]]:
    """Returns the variables that a call reads, those that its loops assign, and those that are assigned again."""
    steps = list(dis.get_instructions(code))
    before = [it for it in steps if it.offset <= offset]
    read = {it.argval for it in before if it.opname in LOADS and _start(it) >= _start(before[-1])}
    stores, loops = [it for it in steps if it.opname in STORES], list(_loops(steps[len(before) :], offset))
    in_loop = {it.argval for it in stores if any(it.offset in loop for loop in loops)}
    # A function assigns outer variables again at its next call.
    again = {it.argval for it in stores if it.offset > offset or it.opname == "STORE_GLOBAL"}
    return read, in_loop, again


def _start(step: dis.Instruction) -> tuple[int, int]:
    return (step.positions.lineno or 0, step.positions.col_offset or 0) if step.positions else (0, 0)


def _loops(later: list[dis.Instruction], offset: int) -> Iterator[range]:
    """Follows the flow after the offset, because handlers of exceptions jump backwards too."""
    targets, is_reached = set[int](), True
    for step in later:
        if is_reached or step.offset in targets:
            is_reached = step.opname not in ENDS_OF_BLOCKS
            if step.opcode in dis.hasjrel:
                targets.add(step.argval)
                if step.argval <= offset:
                    yield range(step.argval, step.offset)
