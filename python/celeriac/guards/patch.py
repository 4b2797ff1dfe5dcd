"""Installs each guard once, although a child inherits those of its parent, and tests start many workers."""

from __future__ import annotations

from typing import Any

from ..fast import path

_originals: dict[Any, Any] = {}


def replace(cls: type, function: Any) -> Any:
    """Replaces the method of that name, and returns the original."""
    owner = next(base for base in cls.__mro__ if function.__name__ in vars(base))
    if (key := (owner, function.__name__, function.__code__)) not in _originals:
        _originals[key] = path.replace(cls, function)
    return _originals[key]
