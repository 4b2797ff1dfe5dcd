"""Modules that are in `sys.modules` at once, and run when one of their names is first used.

`importlib.util.LazyLoader` would run them for any attribute, and so for all code that searches the loaded modules.
"""

from __future__ import annotations

import sys
from functools import cached_property
from importlib import reload
from importlib.util import find_spec, module_from_spec
from threading import RLock
from types import ModuleType
from typing import Any


def add(name: str) -> None:
    if name in sys.modules or (spec := find_spec(name)) is None:
        return
    module = sys.modules[name] = module_from_spec(spec)
    vars(module)["__getattr__"] = FirstUse(module)
    package, _, attribute = name.rpartition(".")
    setattr(sys.modules[package], attribute, module)


def is_waiting(module: ModuleType) -> bool:
    """Whether the module has not run to its end."""
    return isinstance(vars(module).get("__getattr__"), FirstUse)


class FirstUse:
    """The `__getattr__` of a module that has not run."""

    def __init__(self, module: ModuleType) -> None:
        self.module = module
        self.lock = RLock()
        self.is_running = False

    def __call__(self, name: str) -> Any:
        # `import *` asks for `__all__`.
        if name == "__all__" or (not name.startswith("__") and name in self.names):
            self.run()
        try:
            return vars(self.module)[name]
        except KeyError:
            raise AttributeError(f"module {self.module.__name__!r} has no attribute {name!r}") from None

    @cached_property
    def names(self) -> tuple[str, ...]:
        """All names that the module's top-level code uses, including those that it defines. It does not run."""
        loader: Any = self.module.__loader__
        return tuple(loader.get_code(self.module.__name__).co_names)

    def run(self) -> None:
        with self.lock:
            if self.is_running or not is_waiting(self.module):  # a plugin imports the module that loads it
                return
            self.is_running = True
            try:
                reload(self.module)  # with the import hooks that have been installed since
            finally:
                self.is_running = False
            if is_waiting(self.module):
                del vars(self.module)["__getattr__"]
