"""Wraps a task's function, so that Celery's synchronous tracer gets the outcome of its coroutine.

The wrapper is the innermost one, so automatic retries, pydantic and a base class see the outcome. A second wrapper
around `__call__` handles a coroutine that is still unawaited there. `install` sets two attributes on the task:
`celeriac_awaited_by` says who awaits, `WORKER` or `APP`. `celeriac_awaits_all` extends that to any awaitable.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from contextlib import nullcontext
from functools import wraps
from inspect import getattr_static, isawaitable, isfunction, unwrap
from types import MethodType
from typing import Any

from celery.utils.log import worker_logger

from . import blocks, callers, database, retries, running, soft_limits, unawaited
from .call import CURRENT, Call, follow_tracer
from .functions import (
    APP,
    VALIDATING,
    WAITERS,
    WORKER,
    Wrapper,
    awaited_by,
    awaiter_of,
    function_of,
    has_own_run,
    is_async,
    layers,
    module_of,
    own_calls,
)

NO_WATCH = nullcontext()


class Awaiting(Wrapper):
    __slots__ = ("has_blocks", "is_checked", "is_outermost", "task")
    #: Whether it wraps a synchronous decorator, whose `with` blocks may set state that `blocks.py` saves as a snapshot.
    has_blocks: bool
    #: Whether `warn_if_unawaited` has seen its function.
    is_checked: bool
    #: Whether its value returns straight to Celery, with no code of the app around it.
    is_outermost: bool
    #: `None` around a `__call__`, which may serve several tasks.
    task: Any

    @classmethod
    def around(cls, function: Any, task: Any = None, is_outermost: bool = True) -> Any:
        self = super().around(function)
        self.task, self.is_checked, self.is_outermost = task, task is None, is_outermost
        self.has_blocks = task is not None and blocks.note_creations(function)
        return self

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        task = args[0] if self.task is None else self.task
        with blocks.watching(task) if self.has_blocks else NO_WATCH as watch:
            # The app must run the coroutine itself, so `call_checked` fails the task if the app drops it.
            if self.is_outermost and getattr(task, "celeriac_awaited_by", None) == APP:
                value = unawaited.call_checked(task, self.__wrapped__, args, kwargs)
            else:
                value = self.__wrapped__(*args, **kwargs)
            if not (isawaitable(value) and is_ours(task, value, self.is_outermost)):
                return value
            snapshot = watch.take(value) if watch else None
        if not self.is_checked:
            self.is_checked = True
            warn_if_unawaited(task, self.__wrapped__)
        return snapshot.run(outcome_of, task, value) if snapshot else outcome_of(task, value)


class AwaitingMethod(Awaiting):
    def __get__(self, task: Any, owner: Any = None) -> Any:
        return self if task is None else MethodType(self, task)


def install(task: Any, awaits_all: bool) -> None:
    """Wraps the task's function, and the app's own `__call__` or `run` around it. A second call wraps nothing again."""
    task = task._get_current_object() if hasattr(task, "_get_current_object") else task
    # A task that only returns an awaitable, such as a future, is no coroutine unless the app says so.
    awaits_all = awaits_all or awaited_by(task) == WORKER
    task.celeriac_awaits_all = awaits_all or getattr(task, "celeriac_awaits_all", False)
    calls, task.celeriac_awaited_by = own_calls(task), awaiter_of(task)
    follow_tracer(task.request_stack)  # `task.request` then works in the coroutine's thread too
    database.import_asgiref()
    if asgiref := sys.modules.get("asgiref.sync"):
        soft_limits.pass_asgiref(asgiref.SyncToAsync)  # `sync_to_async` then passes a soft time limit on
    database.bound_of(task.app)  # an invalid `celeriac_django_connections` stops the start
    callers.follow_errbacks()  # lets `is_called_by_celery` recognize Celery's call of an errback
    if calls and not is_wrapped(calls[0]):
        task.__class__.__call__ = AwaitingMethod.around(as_function(getattr_static(task.__class__, "__call__")))
    has_run = task.celeriac_awaited_by == APP and has_own_run(task)
    wrap_function(task, is_outermost=not (calls or has_run))
    if has_run and not calls and not isinstance(task.run, Awaiting):
        task.run = Awaiting.around(task.run, task)
    if task.celeriac_awaited_by == WORKER and calls:
        retries.follow_retries(task)  # `autoretry_for` then works under an `async def __call__`


def as_function(method: Any) -> Any:
    """Makes a plain function of a descriptor, such as `async_to_sync` leaves, which gets the task only by `__get__`."""
    if isfunction(method) or not hasattr(type(method), "__get__"):
        return method
    return wraps(method)(lambda task, /, *args, **kwargs: method.__get__(task, type(task))(*args, **kwargs))


def wrap_function(task: Any, is_outermost: bool) -> None:
    function = function_of(task)
    if cell := next(filter(None, map(pydantic_cell, layers(function))), None):
        if not is_wrapped(cell.cell_contents):
            cell.cell_contents = Awaiting.around(cell.cell_contents, task, is_outermost)
    elif not is_wrapped(function):
        name = "_orig_run" if hasattr(task, "_orig_run") else "run"  # `autoretry_for` moves the function there
        setattr(task, name, Awaiting.around(function, task, is_outermost))


def is_wrapped(function: Any) -> bool:
    return any(isinstance(layer, Awaiting) for layer in layers(function))


def pydantic_cell(function: Any) -> Any:
    """Where the wrapper of `pydantic=True` keeps the app's function (`celery/app/base.py`)."""
    if module_of(function) != VALIDATING:
        return None
    return dict(zip(function.__code__.co_freevars, function.__closure__ or ())).get("task_fun")


def is_ours(task: Any, value: Any, is_outermost: bool) -> bool:
    """Whether the worker awaits this value. If the app has to, `unawaited.py` fails the task or notes the value."""
    # A base class serves tasks without a coroutine too, which `install` has not seen.
    awaiter, is_coroutine = getattr(task, "celeriac_awaited_by", None), isinstance(value, Coroutine)
    if awaiter is None or not (is_coroutine or task.celeriac_awaits_all):
        return False
    outer = CURRENT.get(None)
    # A worker's coroutine calls this task. It gets the coroutine, since waiting here would block the worker's loop.
    if outer and not outer.is_eager and asyncio._get_running_loop():
        return False
    if not callers.is_called_by_celery(task):
        return False
    # No code of the app is left to await it. Only under a running loop, the caller of an eager call still could.
    if awaiter == APP and is_outermost and not asyncio._get_running_loop():
        unawaited.fail(task, value)
    if awaiter == APP:
        unawaited.note(value)
    return bool(awaiter == WORKER)


def warn_if_unawaited(task: Any, function: Any) -> None:
    if not is_async(function) and hasattr(function, "__wrapped__") and is_async(unwrap(function)):
        worker_logger.warning(
            "A synchronous decorator of %s has returned its coroutine unawaited, so that runs outside of the "
            "decorator's locks and handlers. Make the decorator's wrapper an async def.",
            task.name,
        )


def outcome_of(task: Any, awaitable: Any) -> Any:
    """Runs the awaitable to its end, on the pool's loop if one of `WAITERS` takes it, or else on this thread's."""
    call = Call(task, awaitable)
    try:
        database.prepare(task, call)  # lends this thread's Django connections to the coroutine, until `finish`
        for wait_for in () if CURRENT.get(None) else WAITERS:  # a call within a coroutine stays in this thread
            if wait_for(call):
                break
        else:
            running.run(task, call)
        return call.outcome()
    finally:
        # A `loan` shows the tracer's thread-local values to the coroutine, which must not see those of later tasks.
        if call.loan is not None:
            call.loan.detach()
        database.finish(call)
        call.leave()  # drops the outcome, since background tasks may keep `call` alive
