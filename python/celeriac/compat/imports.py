"""Changes a module when the program imports it, or at once if it has done so."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping
from types import ModuleType
from typing import Any

_installed: dict[str, tuple[Callable[[Any], None], ...]] = {}


def install(changes: Mapping[str, Callable[[Any], None]]) -> None:
    """`changes` has a patching function for each module's name. Each is installed once; a module may have several."""
    if not any(isinstance(finder, Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, Finder())
    added = {name: change for name, change in changes.items() if change not in _installed.get(name, ())}
    _installed.update({name: (*_installed.get(name, ()), change) for name, change in added.items()})
    for name in [name for name in added if name in sys.modules]:
        added[name](sys.modules[name])


def is_a(value: Any, *classes: str) -> bool:
    """`isinstance` for dotted names. It imports nothing: without the module, the app has no such value."""
    places = (name.rpartition(".") for name in classes)
    return any(isinstance(value, getattr(sys.modules.get(module), name, ())) for module, _, name in places)


class Finder:
    """Lets the other finders look for a module, and wraps the loader that they choose."""

    def __init__(self) -> None:
        #: The names being looked up. This ends the recursion when `find_spec` or another such finder asks this one.
        self.searching: set[str] = set()

    def find_spec(self, name: str, path: Any = None, target: ModuleType | None = None) -> Any:
        if name not in _installed or name in self.searching:
            return None
        from importlib.util import find_spec

        self.searching.add(name)
        try:
            spec: Any = find_spec(name)
        finally:
            self.searching.remove(name)
        if spec is not None and not isinstance(spec.loader, Loader):
            spec.loader = Loader(spec.loader, _installed[name])
        return spec


class Loader:
    def __init__(self, loader: Any, changes: tuple[Callable[[Any], None], ...]) -> None:
        self.loader = loader
        self.changes = changes

    def __getattr__(self, name: str) -> Any:
        return getattr(self.loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self.loader.exec_module(module)
        for change in self.changes:
            change(module)
