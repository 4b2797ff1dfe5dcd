"""Frees the local variables of a task that has failed.

Its traceback and the tracer's frame refer to each other. Only a full collection would free them, and large variables do
not make that come sooner. Celery clears the frames, but before Python 3.13 each keeps the copy of its variables that
billiard has made it take.
"""

from __future__ import annotations

import inspect
from contextlib import suppress
from traceback import walk_tb
from typing import Any

from .answers import exception

#: Clearing the frame of a generator or coroutine that is only suspended would close it.
RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def release(info: Any) -> None:
    """`info` is what the tracer has returned for the failure."""
    errors, seen = [exception(info)] if hasattr(info, "exception") else [], set()
    while errors:
        error = errors.pop()
        if not isinstance(error, BaseException) or id(error) in seen:
            continue
        seen.add(id(error))
        errors += error.__cause__, error.__context__
        for frame, _ in walk_tb(error.__traceback__):
            with suppress(RuntimeError):  # it still runs
                if not frame.f_code.co_flags & RESUMABLE:
                    frame.clear()
                frame.f_locals  # noqa: B018 (this renews the copy)
