"""The option `awaited_by`, with which an app says who awaits a task's coroutine. Nothing here looks at its code."""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from functools import cache, wraps
from inspect import iscoroutine
from typing import Any, NamedTuple

from celery._state import _task_stack
from celery.backends.base import Backend

from .call import CURRENT, requests_of, traced_request

#: The names of the errbacks that Celery is calling.
ERRBACKS: ContextVar[tuple[str, ...]] = ContextVar("celeriac.errbacks", default=())
MAPS = ("celery.map", "celery.starmap")


def is_called_by_celery(task: Any) -> bool:
    """Whether Celery calls it as a task, as an errback or for `map`. Any other caller gets the coroutine."""
    request = traced_request(requests_of(task)) if _task_stack.top is task else None
    if request is not None:
        # An `async def __call__` is already being awaited, and awaits the function itself.
        return not request.get("celeriac_is_awaited") and (request.is_eager or not asyncio._get_running_loop())
    return (task.name in ERRBACKS.get() or is_mapped(task)) and not asyncio._get_running_loop()


def is_mapped(task: Any) -> bool:
    maps = (each for each in _task_stack.stack[-2:] if each.name in MAPS)
    return any((each.request.kwargs or {}).get("task", {}).get("task") == task.name for each in maps)


@cache
def follow_errbacks() -> None:
    """Celery calls an errback directly, just as an app would."""
    original = Backend._call_task_errbacks

    @wraps(original)
    def call(self: Any, request: Any, *args: Any, **kwargs: Any) -> Any:
        token = ERRBACKS.set(tuple(each["task"] if isinstance(each, dict) else each for each in request.errbacks))
        try:
            return original(self, request, *args, **kwargs)
        finally:
            ERRBACKS.reset(token)

    Backend._call_task_errbacks = call


class Failure(NamedTuple):
    error: BaseException


def follow_retries(task: Any) -> None:
    """Applies `autoretry_for` under an `async def __call__`. Without the option, that may send the retry itself.

    Celery's wrapper is synchronous, and has returned by the time the coroutine fails. So it is called again, and the
    function within it raises that failure at once.
    """
    if not hasattr(task, "_orig_run") or vars(task).get("celeriac_retries_late"):
        return
    function, task.celeriac_retries_late = task._orig_run, True

    @wraps(function)
    def run(*args: Any, **kwargs: Any) -> Any:
        if args and type(args[0]) is Failure:
            raise args[0].error
        value, call = function(*args, **kwargs), CURRENT.get(None)
        is_awaited_by_worker = call is not None and call.request is task.request
        return retrying(task, value) if is_awaited_by_worker and iscoroutine(value) else value

    task._orig_run = run


async def retrying(task: Any, coroutine: Any) -> Any:
    try:
        return await coroutine
    except GeneratorExit:
        raise
    except BaseException as error:
        return task.run(Failure(error))
