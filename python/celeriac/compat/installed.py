"""Checks that the installed packages have the private names that a feature of celeriac uses (`private_names.py`).

It searches the source of a module for each name. That finds the attributes of instances too, and imports nothing: the
order of imports decides which loggers an app disables (`logs.py`).
"""

from __future__ import annotations

import os
import re
import sys
from functools import cache

from .private_names import Feature

#: The newest versions that the fast paths (our faster copies) were compared with (`python/tests/originals.txt`).
NEWEST = {"celery": (5, 7), "kombu": (5, 7), "amqp": (5, 4), "redis": (8, 2)}
#: Earlier versions have their names in other modules, and are not checked.
OLDEST = {"django": (3, 2), "sqlalchemy": (1, 4)}
WORKING = (
    "Celery 5.3.6 to 5.7, kombu 5.3 to 5.7, billiard 4.2 to 4.3, redis-py 4.5 to 8.2, Django up to 6.1, "
    "SQLAlchemy up to 2.1 and Python 3.9 to 3.15"
)
STANDARD = ("asyncio", "atexit", "logging", "multiprocessing", "threading")


def require(feature: Feature) -> None:
    """Exits if a name is missing."""
    if reason := lacks(feature):
        sys.exit(
            f"Error: celeriac cannot run {feature.title}: {reason}.\n"
            f"It works with {WORKING}. Install one of these, or upgrade celeriac."
        )


def lacks(feature: Feature) -> str | None:
    """Says which name is missing. A package that the process has not imported does not count."""
    for module, names in feature.names.items():
        package = module.partition(".")[0]
        is_checked = sys.modules.get(package) and version_of(package) >= OLDEST.get(package, ())
        if is_checked and (name := first_missing(module, names)):
            return f"{describe(package)} has no {name} in {module}"
    return None


def is_too_new(feature: Feature) -> str | None:
    """Says which of the feature's packages, or Celery, is newer than its `NEWEST`."""
    for package in dict.fromkeys(("celery", *(module.partition(".")[0] for module in feature.names))):
        if package in NEWEST and version_of(package) > NEWEST[package]:
            return f"{describe(package)} is newer than this celeriac"
    return None


def version_of(package: str) -> tuple[int, ...]:
    """The major and minor version. It is empty for Python's own modules and for a package without a version."""
    text = "" if package in STANDARD else str(getattr(sys.modules.get(package), "__version__", ""))
    return tuple(map(int, re.findall(r"\d+", text)[:2]))


def describe(package: str) -> str:
    if package in STANDARD:
        return f"Python {sys.version.split()[0]}"
    return f"{'Celery' if package == 'celery' else package} {getattr(sys.modules[package], '__version__', '')}".rstrip()


@cache
def first_missing(module: str, names: str) -> str | None:
    loaded = getattr(sys.modules.get(module), "__dict__", {})
    unseen = [name for name in names.split() if name not in loaded]
    source = source_of(module) if unseen else None
    return None if source is None else next((name for name in unseen if not has_word(source, name.encode())), None)


def source_of(module: str) -> bytes | None:
    """It is empty if the module does not exist, and `None` if the package has no readable source."""
    package, *parts = module.split(".")
    root = getattr(sys.modules[package], "__file__", None)
    if root is None:
        return b"" if package in sys.builtin_module_names else None
    if not (root.endswith(".py") and os.path.isfile(root)):
        return None
    path = os.path.join(os.path.dirname(root), *parts)
    for file in (f"{path}.py", f"{path}/__init__.py") if parts else (root,):
        try:
            with open(file, "rb") as source:
                return source.read()
        except (FileNotFoundError, NotADirectoryError):
            continue
        except OSError:  # the worker has become another user
            return None
    return b""


def has_word(source: bytes, word: bytes) -> bool:
    """Whether the source has this whole identifier. A regular expression for each name would slow the start."""
    at = -1
    while (at := source.find(word, at + 1)) >= 0:
        neighbours = source[at - 1 : at], source[at + len(word) : at + len(word) + 1]
        if not any(letter.isalnum() or letter == b"_" for letter in neighbours):
            return True
    return False
