"""Fails unless `python/celeriac/compat/private_names.py` lists exactly the private names that the package uses."""

from __future__ import annotations

import ast
import re
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

PACKAGE = Path(__file__).parents[1] / "python/celeriac"
LIST = "compat/private_names.py"
#: Python or Django documents these, although they begin with an underscore.
DOCUMENTED = {"_current_frames", "_default_manager", "_exit", "_fields", "_getframe", "_make", "_meta", "_replace"}
DOCUMENTED |= {"_asdict", "_thread", "_xoptions"}
#: The package's own attributes on other objects, and texts that are only parts of names.
OWN = {"_gossip", "_orig_", "_proxy", "_REGION", "_twophase"}
#: Celery's private names that look like Python's special ones.
SPECIAL = {"__header__", "__ident_func__", "__optimize__", "__storage__", "__trace__"}


def is_private(name: str) -> bool:
    is_special = name.startswith("__") and name.endswith("__")
    return name in SPECIAL or bool(re.fullmatch(r"_\w+", name) and not is_special and name not in DOCUMENTED | OWN)


def names_in(tree: ast.Module) -> Iterator[str]:
    """The names that a file takes from other packages, or defines for them."""
    borrowed = {
        alias.asname or alias.name.partition(".")[0]
        for node in ast.walk(tree)
        if isinstance(node, ast.Import) or (isinstance(node, ast.ImportFrom) and not node.level)
        for alias in node.names
    } - {"Generic", "NamedTuple"}
    own: set[ast.AST] = set(tree.body)
    for cls in (node for node in ast.walk(tree) if isinstance(node, ast.ClassDef)):
        if not any(re.split(r"\W", ast.unparse(base))[0] in borrowed for base in cls.bases):
            own.update(own_members(cls))
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and not node.level:
            yield from (alias.name for alias in node.names if f"{node.module}.{alias.name}" != "celery._state")
        elif isinstance(node, ast.JoinedStr):
            own.update(node.values)
        elif node not in own:
            yield from filter(None, [name_of(node)])


def own_members(cls: ast.ClassDef) -> Iterator[ast.AST]:
    """The methods of a class without a foreign base, and the attributes of `self` in it."""
    yield from cls.body
    for node in ast.walk(cls):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name) and node.value.id == "self":
            yield node


def name_of(node: ast.AST) -> str | None:
    if isinstance(node, ast.Attribute):
        return node.attr
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return node.value
    if isinstance(node, ast.keyword):
        return node.arg
    return node.name if isinstance(node, (ast.AsyncFunctionDef, ast.FunctionDef)) else None


def problems(sources: dict[str, str], features: list[Any]) -> Iterator[str]:
    def names_of(feature: Any) -> list[str]:
        return " ".join(feature.names.values()).split()

    for file, source in sources.items():
        allowed = {name for feature in features if file.startswith(feature.files) for name in names_of(feature)}
        for name in sorted(set(filter(is_private, names_in(ast.parse(source)))) - allowed):
            yield f"{file} uses {name}. Add it to a feature of this file in {LIST}."
    for feature in features:
        text = "\n".join(source for file, source in sources.items() if file.startswith(feature.files))
        for name in set(names_of(feature)) - set(re.findall(r"\w+", text)):
            yield f"{LIST} lists {name}, which no file of its feature uses."


def declared() -> list[Any]:
    module = runpy.run_path(str(PACKAGE / LIST))
    return [value for value in (*module.values(), *module["FAST_PATHS"].values()) if type(value) is module["Feature"]]


if __name__ == "__main__":
    files = {str(file.relative_to(PACKAGE)): file.read_text() for file in sorted(PACKAGE.rglob("*.py"))}
    del files[LIST]
    sys.exit("\n".join(problems(files, declared())) or None)
