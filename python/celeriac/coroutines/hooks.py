"""Finds the app's *hooks*: its synchronous code that Celery's tracer runs around a task's coroutine.

A hook may keep thread-local state, so it decides which threads the task can use. `HARMLESS` packages keep none.
"""

from __future__ import annotations

from collections.abc import Iterator
from inspect import iscoroutinefunction
from typing import Any

from celery import signals
from celery.app import trace

from ..compat.patch import package_of
from .functions import HARMLESS, MAX_LAYERS, is_async_def, is_coroutine_task

METHODS = ("__call__", "before_start", "on_success", "on_retry", "on_failure", "after_return")
SIGNALS = (signals.task_prerun, signals.task_postrun, signals.task_success, signals.task_retry, signals.task_failure)


def app_hook(task: Any) -> Any:
    return next(filter(is_of_app, hooks_of(task)), None)


def has_code_around(task: Any) -> bool:
    """Whether synchronous code of the app runs in the task's tracer."""
    # Unless the worker is known to await the task, a synchronous decorator of the app may run its coroutine.
    return not is_coroutine_task(task) or app_hook(task) is not None


def has_process_hook() -> bool:
    return any(map(is_of_app, signals.worker_process_init._live_receivers(None)))


def hooks_of(task: Any) -> Iterator[Any]:
    """The functions that run in the tracer's thread."""
    loader = task.app.loader
    called = [task.run, task.__trace__, trace.fast_trace_task, loader.on_task_init, loader.on_process_cleanup]
    called += (vars(owner)[name] for owner in (task, *type(task).__mro__) for name in METHODS if name in vars(owner))
    called += (receiver for signal in SIGNALS if signal.receivers for receiver in signal._live_receivers(task))
    for function in called:
        yield from layers_of(function)


def layers_of(function: Any) -> Iterator[Any]:
    """A function and those that it wraps, above the first `async def`."""
    for _ in range(MAX_LAYERS):
        function = getattr(function, "__func__", function)
        inner = getattr(function, "__wrapped__", None)
        # A synchronous proxy, as of wrapt, also passes `iscoroutinefunction`, so that counts only for the last layer.
        if function is None or is_async_def(function) or (inner is None and iscoroutinefunction(function)):
            return
        yield function
        function = inner


def is_of_app(function: Any) -> bool:
    return package_of(function) not in HARMLESS
