"""Writes the API docs of client/python into the folder in its argument.

Plain pdoc would omit what the package re-exports or inherits from its private modules, such as `Writes.add`.
"""

import importlib
import inspect
import os
import re
import sys
import warnings
from pathlib import Path

import pdoc  # type: ignore[import-not-found]

SUBMODULES = [f"scatterhoard.{name}" for name in ("alembic", "django", "ids", "queries", "writes")]
# A public class or function, or `import NAME as NAME`.
EXPORT = re.compile(r"^(?:class|def|from \S+ import \w+ as) ([A-Za-z]\w*)", re.MULTILINE)

sys.path.insert(0, "client/python/src")
os.environ["DJANGO_SETTINGS_MODULE"] = "django.conf.global_settings"
# pdoc cannot evaluate some types, such as the recursive `Key`, and shows their text.
warnings.filterwarnings("ignore", "Error parsing type annotation")

for module in map(importlib.import_module, SUBMODULES):
    vars(module).setdefault("__all__", EXPORT.findall(inspect.getsource(module)))
pdoc.doc.Class.own_members = property(
    lambda cls: [member for member in cls.members.values() if member.taken_from[0].startswith("scatterhoard")]
)
pdoc.doc.Class.inherited_members = {}
pdoc.pdoc("scatterhoard", *SUBMODULES, output_directory=Path(sys.argv[1]))
