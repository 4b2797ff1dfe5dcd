"""Tells Celery's calls of a task, which the worker awaits, from those of the app."""

from __future__ import annotations

import asyncio
import sys
from contextvars import ContextVar
from functools import cache, wraps
from traceback import walk_stack
from typing import Any

from celery._state import _task_stack
from celery.app import trace
from celery.backends.base import Backend

from .call import requests_of, traced_request

#: The names of the errbacks that Celery is calling.
ERRBACKS: ContextVar[tuple[str, ...]] = ContextVar("celeriac.errbacks", default=())
MAPS = ("celery.map", "celery.starmap")


def is_called_by_celery(task: Any) -> bool:
    """Whether Celery calls it as a task, as an errback or for `map`. Any other caller gets the coroutine."""
    request = traced_request(requests_of(task)) if _task_stack.top is task else None
    if request is not None:
        # A tracer runs the task (`request` is `None` if there are only direct calls). Unless that is Celery's own,
        # the worker awaits it only with `celeriac_awaits_all`, which the pool asyncio or `awaited_by="worker"` sets.
        if not (task.celeriac_awaits_all or is_in_celerys_tracer()):
            return False
        # `celeriac_is_awaited` means that the worker awaits an `async def __call__`, which awaits the function itself.
        # A running loop means that a coroutine of the app is the caller, unless the call is eager.
        return not request.get("celeriac_is_awaited") and (request.is_eager or not asyncio._get_running_loop())
    return (task.name in ERRBACKS.get() or is_mapped(task)) and not asyncio._get_running_loop()


def is_in_celerys_tracer() -> bool:
    """A pool such as celery-aio-pool has a tracer of its own, which awaits coroutines on the pool's loop."""
    frames = (frame for frame, _ in walk_stack(sys._getframe()) if frame.f_globals is vars(trace))
    # Celery's tracer is a closure. The module-level `trace_task` does not count, since it calls any pool's tracer.
    return any(frame.f_code.co_name == "trace_task" and frame.f_code.co_freevars for frame in frames)


def is_mapped(task: Any) -> bool:
    """Whether `celery.map` or `celery.starmap` calls it. That is the top of the stack, or right below this task."""
    maps = (each for each in _task_stack.stack[-2:] if each.name in MAPS)
    return any((each.request.kwargs or {}).get("task", {}).get("task") == task.name for each in maps)


@cache
def follow_errbacks() -> None:
    """Patches Celery to set `ERRBACKS`, because its direct call of an errback looks just like a call by the app."""
    original = Backend._call_task_errbacks

    @wraps(original)
    def call(self: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        token = ERRBACKS.set(tuple(each["task"] if isinstance(each, dict) else each for each in request.errbacks))
        try:
            return original(self, request, *args, **kwargs)
        finally:
            ERRBACKS.reset(token)

    Backend._call_task_errbacks = call
