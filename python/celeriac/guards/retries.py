"""Stores `RETRY` before the retry is sent. Celery stores it afterwards, and so can replace the outcome of the retry."""

from __future__ import annotations

import sys
from contextlib import suppress
from traceback import format_exception, walk_stack
from types import TracebackType
from typing import Any

from celery._state import _task_stack
from celery.exceptions import Retry

from .. import versions
from ..compat.patch import HIDDEN, replace_once
from . import ending, reachability

#: A countdown of so many seconds outlasts Celery's attempts to store a state, so its retry does not wait for them.
LATER = 60


def install() -> None:
    def __init__(retry: Any, *args: Any, **kwargs: Any) -> None:
        """`Task.retry` creates the exception just before it sends the message."""
        original(retry, *args, **kwargs)
        if (end := ending.current()) and end.is_calling and end.holds() and retry.sig and not retry.is_eager:
            with suppress(Exception):  # the tracer meets it too
                end.has_stored_retry = store(_task_stack.top, retry)

    original = replace_once(Retry, __init__)


def store(task: Any, retry: Any) -> bool:
    """Returns false if that is left to the tracer. The exception would roll a transaction back."""
    is_ignored = versions.ignores_result(task, task.request) and not task.store_errors_even_if_ignored
    is_later = isinstance(retry.when, (int, float)) and retry.when >= LATER
    if is_ignored or is_later or reachability.is_in_transaction(task.backend):
        return False
    task.backend.mark_as_retry(task.request.id, retry.exc, traceback_of(retry), request=task.request)
    return True


def traceback_of(retry: Any) -> str:
    """The one that the exception will have in the tracer."""
    retry.__context__, frames = sys.exc_info()[1], None
    for frame, line in walk_stack(sys._getframe()):
        if frame.f_globals.get("__package__") not in HIDDEN:
            frames = TracebackType(frames, frame, frame.f_lasti, line)
        if frame.f_code.co_name == "trace_task":
            break
    return "".join(format_exception(Retry, retry, frames))
