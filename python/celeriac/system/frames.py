"""Gives each frame below a task a module and a line of source, as under the command `celery`.

`inspect` finds both by the file name of a frame's code. The names of the embedded package are no paths
(`start/importer.py`), and those of the outermost frames name no file at all.
"""

from __future__ import annotations

import _imp
import inspect
import linecache
import pkgutil
import sys
from traceback import walk_stack
from types import FrameType
from typing import Any

EMBEDDED = "<embedded>/"
SCRIPT = "celeriac/bootstrap.py"


class ModulesByFile(dict[str, str]):
    """The cache of `inspect.getmodule`, which puts the current folder before a name of the embedded package."""

    def __contains__(self, file: object) -> bool:
        return super().__contains__(file) or (isinstance(file, str) and EMBEDDED in file)

    def __missing__(self, file: str) -> str:
        _, found, path = file.rpartition(EMBEDDED)
        if not found:
            raise KeyError(file)
        return "__main__" if path == SCRIPT else path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def register_package() -> None:
    """The source then comes from the loader of the module."""
    vars(inspect)["modulesbyfile"] = ModulesByFile(getattr(inspect, "modulesbyfile", ()))


def register_script(script: FrameType) -> None:
    """Names the frame of `bootstrap.py`, and those of `runpy` around it."""
    register_package()
    name, source = EMBEDDED + SCRIPT, (pkgutil.get_data("celeriac", "bootstrap.py") or b"").decode()
    # The loader of `__main__` has the source of Celery's script.
    linecache.cache[name] = len(source), None, source.splitlines(keepends=True), name
    rename(script, name)
    for frame, _ in walk_stack(script):
        if frame.f_code.co_filename == "<frozen runpy>" and (file := getattr(sys.modules["runpy"], "__file__", None)):
            rename(frame, file)


def rename(frame: FrameType, file: str) -> None:
    """The import system does the same to cached code whose source has moved."""
    imports: Any = _imp
    if hasattr(imports, "_fix_co_filename"):
        imports._fix_co_filename(frame.f_code, file)
