"""Finds the places in Celery's tracer where the end of a task begins and ends, and has its `Commit` collect it.

`publishing.py` finds those of its messages. The tracer passes on the very object of the task's id that it was given,
whereas the task's own code has the copy in its request. That tells the tracer's calls from those of the task.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from celery import canvas
from celery._state import _task_stack

from ..compat.patch import replace_once
from ..postgres.results.keys import key_of
from . import ending, hooks
from .commit import Commit


def install(backend: Any) -> None:
    cls = type(backend)

    def mark_as_done(store: Any, task_id: Any, *args: Any, **kwargs: Any) -> Any:
        if (commit := starting(store, task_id)) is None:
            return done(store, task_id, *args, **kwargs)
        commit.collect(done, store, task_id, *args, **kwargs)
        is_of_tracer = task_id is commit.end.id
        return commit.conclude(is_last=is_of_tracer and not hooks.OF_SUCCESS.follow(_task_stack.top))

    def mark_as_retry(store: Any, task_id: Any, *args: Any, **kwargs: Any) -> Any:
        if (commit := starting(store, task_id)) is None:
            return retry(store, task_id, *args, **kwargs)
        stored = commit.collect(retry, store, task_id, *args, **kwargs)
        has_sent_retry = any("task_id" in row.facts for row in commit.rows)
        commit.commit(is_last=has_sent_retry and not hooks.OF_RETRY.follow(_task_stack.top))
        return stored

    def mark_as_failure(store: Any, task_id: Any, *args: Any, **kwargs: Any) -> Any:
        if (commit := starting(store, task_id)) is None:
            return failure(store, task_id, *args, **kwargs)
        try:
            return commit.collect(failure, store, task_id, *args, **kwargs)
        finally:
            commit.commit(has_failed=True)

    def on_chord_part_return(store: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        if (commit := collecting()) and request.group:
            commit.parts[key_of(request.group)] = request
        return count(store, request, *args, **kwargs)

    def _call_task_errbacks(*args: Any, **kwargs: Any) -> Any:
        if (commit := collecting()) is None:
            return call_errbacks(*args, **kwargs)
        commit.calls_errbacks = True
        try:
            return call_errbacks(*args, **kwargs)
        finally:
            commit.calls_errbacks = False

    def __call__(*args: Any, **kwargs: Any) -> Any:
        if (commit := collecting()) and commit.calls_errbacks:
            return commit.errbacks.append(partial(call, *args, **kwargs))
        return call(*args, **kwargs)

    done, retry = replace_once(cls, mark_as_done), replace_once(cls, mark_as_retry)
    failure, count = replace_once(cls, mark_as_failure), replace_once(cls, on_chord_part_return)
    call_errbacks, call = replace_once(cls, _call_task_errbacks), replace_once(canvas.Signature, __call__)


def begin(end: ending.Ending, task: Any, token: int) -> Commit | None:
    """A task may have a backend of its own."""
    backend = task.backend
    return Commit(end, backend, token) if hasattr(backend, "shares_broker") and backend.shares_broker() else None


def collecting() -> Commit | None:
    end = ending.current()
    return end.commit if end and end.commit and end.commit.is_collecting() else None


def starting(store: Any, task_id: Any) -> Commit | None:
    """The commit of the running task, if this call stores that task's outcome."""
    end = ending.current()
    commit: Commit | None = end.commit if end and task_id == end.id else None
    is_due = commit and commit.is_open and not commit.is_collecting() and type(store) is type(commit.backend)
    return commit if is_due and _task_stack.top is not None else None
