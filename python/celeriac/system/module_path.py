"""Puts the current folder first in the module path, without letting it hide libraries.

`python -m celery` keeps the folder first, and apps rely on that for autodiscovery and for imports within tasks. The
command `celery` has it there only while it imports the app's modules, so a file `redis.py` does not hide the library.
Both kinds of app work here: where a name is both in the folder and installed, the importing code decides.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import ModuleSpec, PathFinder
from opcode import opmap
from types import FrameType
from typing import Any


def add_current_folder() -> None:
    # `''` would follow a later change of directory.
    folder = os.getcwd()
    sys.path[:] = [folder, *filter(None, sys.path)]
    if PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), HiddenLibraries(folder))


class HiddenLibraries:
    """An import finder that prefers an installed library to a file in the folder if a library imports it."""

    def __init__(self, folder: str) -> None:
        self.folder = folder

    def find_spec(self, name: str, path: Any = None, target: Any = None) -> ModuleSpec | None:
        if path is not None or self.folder not in sys.path or not PathFinder.find_spec(name, [self.folder]):
            return None
        # A second entry, such as that of Django or of `PYTHONPATH`, hides the library in Celery too.
        others = sys.path[:]
        others.remove(self.folder)
        installed = PathFinder.find_spec(name, others)
        if installed is None or installed.origin is None or (frame := import_statement()) is None:
            return None
        return installed if is_library(frame.f_code.co_filename) or is_extra_of_celery(name) else None


def import_statement() -> FrameType | None:
    """The frame whose `import` statement runs. `None` for `import_module`, and within Celery's `import_from_cwd`."""
    frames = [sys._getframe()]
    while caller := frames[-1].f_back:
        frames.append(caller)
    names = [frame.f_code.co_name for frame in frames]
    if "import_from_cwd" in names or "_find_and_load" not in names:
        return None
    for frame in frames[names.index("_find_and_load") :]:
        if not frame.f_code.co_filename.startswith("<frozen importlib"):
            return frame if frame.f_code.co_code[frame.f_lasti] == opmap["IMPORT_NAME"] else None
    return None


def is_library(file: str) -> bool:
    standard = ("<embedded>", "<frozen ", os.path.dirname(os.__file__) + "/")
    return file.startswith(standard) or "/site-packages/" in file or "/dist-packages/" in file


def is_extra_of_celery(name: str) -> bool:
    """Whether the name is an extra of Celery, such as `redis`. Celery needs that even if the app imports it first."""
    from importlib import metadata

    try:
        return name in (metadata.metadata("celery").get_all("Provides-Extra") or ())
    except metadata.PackageNotFoundError:
        return False
