"""Wraps functions of Celery and kombu."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any


def wrap(owner: Any, name: str, around: Callable[..., Any]) -> None:
    """`around` gets the original before the arguments. A missing function must not fail the import of its module."""
    if original := getattr(owner, name, None):
        setattr(owner, name, wraps(original)(lambda *args, **kwargs: around(original, *args, **kwargs)))
