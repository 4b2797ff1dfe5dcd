"""Tells any thread that the running job has been signalled. Python runs no handler while C code has the main thread."""

from __future__ import annotations

from collections.abc import Callable

#: The pool of this process adds one that reads its page.
CHECKS: list[Callable[[], object]] = []


def is_signalled() -> bool:
    return any(check() for check in CHECKS)
