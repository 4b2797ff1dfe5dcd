"""Tells an unknown task from one that waits or runs, all of which Celery calls `PENDING`."""

from __future__ import annotations

from typing import Any


def status(result: Any, app: Any = None) -> str | None:
    """What has become of a task, by its `AsyncResult` or its id. An id is looked up in `app`, or in the current app.

    It is "waiting", "scheduled", "running", "succeeded", "failed", "revoked" or "lost", and `None` for a task that is
    unknown, forgotten or expired. The app's result backend must be `postgresql://`. That sees the tasks in the queues
    only if it is the broker too.
    """
    from celery import current_app
    from celery.exceptions import ImproperlyConfigured
    from celery.result import AsyncResult, ResultSet

    from .results.backend import Backend

    if isinstance(result, ResultSet):
        raise TypeError("status() takes a single task, such as a member of this group")
    task_id, backend = (result.id, result.backend) if isinstance(result, AsyncResult) else (result, None)
    backend = app.backend if app is not None else backend or current_app.backend
    if not isinstance(backend, Backend):
        raise ImproperlyConfigured(f"status() needs a result_backend postgresql://, not {type(backend).__name__}")
    return backend.status_of(task_id)
