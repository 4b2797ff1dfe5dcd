"""Imports the package from its zip. `bootstrap.py` and `sitecustomize.py` execute this file before the first import.

Python's own importer compiles a module twice, and names the code by a path that may end with the process. coverage.py
would measure that code, and its report would fail for lack of the source. It skips names that start with `<`.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import ModuleSpec
from typing import Any
from zipimport import ZipImportError, zipimporter


class Importer(zipimporter):
    """An importer for a zip that holds source files only."""

    def find_spec(self, fullname: str, target: Any = None) -> ModuleSpec | None:
        try:
            path = self.get_filename(fullname)
        except ZipImportError:
            return None
        loader: Any = self
        spec = ModuleSpec(fullname, loader, origin=path)
        spec.has_location = True
        spec.submodule_search_locations = [os.path.dirname(path)] if self.is_package(fullname) else None
        return spec

    def get_filename(self, fullname: str) -> str:
        path = os.path.join(self.archive, self.prefix, fullname.rpartition(".")[2])
        return os.path.join(path, "__init__.py") if self.is_package(fullname) else f"{path}.py"

    def create_module(self, spec: ModuleSpec) -> None:
        """Python 3.9's class lacks this method."""

    def exec_module(self, module: Any) -> None:
        name = module.__file__.replace(self.archive, "<embedded>", 1)
        exec(compile(self.get_data(module.__file__), name, "exec", dont_inherit=True), vars(module))


def install(archive: str) -> None:
    def importer_of(folder: str) -> Importer:
        if not f"{folder}/".startswith(f"{archive}/"):
            raise ImportError(folder)
        return Importer(folder)

    sys.path_hooks.insert(0, importer_of)
    sys.path_importer_cache.pop(archive, None)
