"""Imports the package from its zip. Python's own importer compiles a module twice: once to find its file name."""

from __future__ import annotations

import os
import sys
from zipimport import zipimporter


class Importer(zipimporter):
    """An importer for a zip that holds source files only."""

    def get_filename(self, fullname: str) -> str:
        path = os.path.join(self.archive, self.prefix, fullname.rpartition(".")[2])
        return os.path.join(path, "__init__.py") if self.is_package(fullname) else f"{path}.py"


def install() -> None:
    """Uses `Importer` for the folders of this package, if it is in a zip."""
    package = os.path.dirname(os.path.dirname(__file__))
    if type(sys.path_importer_cache.get(package)) is not zipimporter:
        return

    def importer_of(folder: str) -> Importer:
        if not f"{folder}/".startswith(f"{package}/"):
            raise ImportError(folder)
        return Importer(folder)

    sys.path_hooks.insert(0, importer_of)
    for folder in (package, os.path.dirname(__file__)):
        sys.path_importer_cache[folder] = Importer(folder)
