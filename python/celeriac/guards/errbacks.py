"""Calls an errback `(request, exc, traceback)` after a Rust task (`crates/worker/src/publish/canvas/failure.rs`).

Its message has the id of the failed task as the first argument, and the rest in a header.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from celery.app import trace
from celery.app.task import Context
from celery.utils.functional import arity_greater
from celery.utils.log import get_logger
from kombu.utils import json

HEADER = "celeriac_failure"


def tracer_options(name: str, request: dict[str, Any], args: Any, kwargs: Any) -> dict[str, Any]:
    """The options with which `fast_trace_task` passes the failure to the task, if the task takes it."""
    tasks, accept, hostname = trace._localized
    task = tasks[name]
    if not takes_failure(task, args, kwargs):
        return {}
    try:
        failed, exception, traceback = json.loads(request[HEADER])
        failure = Context(failed), task.backend.exception_to_python(exception), traceback
    except Exception as error:
        get_logger("celery.worker").warning("Cannot read the header %s of %s: %.200r", HEADER, name, error)
        return {}
    # The request keeps its arguments, which a retry or an extended result encodes. Other threads keep the task.
    errback = object.__new__(type(task))
    vars(errback).update(vars(task), run=lambda _, /, *own, **named: task.run(*failure, *own, **named))
    errback.__trace__ = trace.build_tracer(name, errback, task.app.loader, hostname, app=task.app)
    return {"_loc": ({name: errback}, accept, hostname)}


def takes_failure(task: Any, args: Any, kwargs: Any) -> bool:
    """Celery's rule (`celery/backends/base.py`, `_call_task_errbacks`), unless only the id fits the parameters."""
    header = getattr(task, "__header__", None)
    if not args or header is None or isinstance(header, partial) or not arity_greater(header, 1):
        return False
    try:
        header(None, None, *args, **kwargs)
    except TypeError:
        return False
    return True
