"""The direction of the imports inside the package, also of those in functions."""

import ast
import graphlib
from importlib.util import resolve_name

from servers import ROOT

SOURCE = ROOT / "client/python/src"
# A module may import its own folder, and the entries before it.
ORDER = """
    errors _clock _interruption _keys _glob _stats _statements _observers _address _resp _near _sql_values _rows
    _values _codec _functions _methods _arguments _runtime _telemetry _settings _connection
    _loading _base cache async_cache _writes writes _ids ids
    _django django alembic _queries queries __init__
"""
FILES = {
    ".".join(it.relative_to(SOURCE).with_suffix("").parts).removesuffix(".__init__"): it
    for it in (SOURCE / "scatterhoard").rglob("*.py")
}


def entry_of(module):
    return f"{module}.__init__".split(".")[1]


def imports_of(module):
    package = ".".join(FILES[module].parent.relative_to(SOURCE).parts)
    imported = set()
    for node in ast.walk(ast.parse(FILES[module].read_text())):
        if isinstance(node, ast.Import):
            imported.update(it.name for it in node.names)
        elif isinstance(node, ast.ImportFrom):
            origin = resolve_name("." * node.level + (node.module or ""), package)
            imported.update(name if (name := f"{origin}.{it.name}") in FILES else origin for it in node.names)
    return imported & FILES.keys()


def test_the_order_has_each_module_and_folder_once():
    assert sorted(ORDER.split()) == sorted(set(map(entry_of, FILES)))


def test_no_import_names_a_later_entry():
    rank = {module: ORDER.split().index(entry_of(module)) for module in FILES}
    assert [(module, it) for module in FILES for it in imports_of(module) if rank[it] > rank[module]] == []


def test_the_imports_have_no_cycle():
    order = graphlib.TopologicalSorter({module: imports_of(module) for module in FILES}).static_order()
    assert sorted(order) == sorted(FILES)
