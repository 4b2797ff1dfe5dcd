"""Gives each frame below a task a module and a line of source, as under the command `celery`.

`inspect` finds both by the file name of a frame's code. The command `celeriac` loads this package, *embedded* in it,
from memory (`start/importer.py`), so those names are no paths. The outermost frames name no file at all.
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
    """The cache of `inspect.getmodule`. It also resolves embedded names, to which `inspect` adds the current folder."""

    def __contains__(self, file: object) -> bool:
        return super().__contains__(file) or (isinstance(file, str) and EMBEDDED in file)

    def __missing__(self, file: str) -> str:
        _, found, path = file.rpartition(EMBEDDED)
        if not found:
            raise KeyError(file)
        return "__main__" if path == SCRIPT else path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def register_package() -> None:
    """Lets `inspect` find the modules of the embedded package, whose loaders then give the source."""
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
    """Changes the file name of a frame's code, as the import system does for cached code whose source has moved."""
    imports: Any = _imp
    if hasattr(imports, "_fix_co_filename"):
        imports._fix_co_filename(frame.f_code, file)
