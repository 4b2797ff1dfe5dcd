"""Prints the imports between the files of a package, a pair of paths in each line. Those within functions count too.

Each file also has a line with itself, so that none is missing.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path


def file_of(module: Path) -> Path | None:
    return next((file for file in (module / "__init__.py", module.with_suffix(".py")) if file.is_file()), None)


def imported_by(file: Path) -> Iterator[Path | None]:
    for node in ast.walk(ast.parse(file.read_bytes())):
        if isinstance(node, ast.ImportFrom) and node.level:
            module = file.parents[node.level - 1].joinpath(*(node.module or "").split("."))
            yield from (file_of(module / one.name) or file_of(module) for one in node.names)


if __name__ == "__main__":
    package = Path(sys.argv[1])
    for source in package.rglob("*.py"):
        for target in filter(None, (source, *imported_by(source))):
            print(source.relative_to(package), target.relative_to(package))
