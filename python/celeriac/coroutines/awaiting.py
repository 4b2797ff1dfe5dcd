"""Wraps a task's function, and awaits what it returns to the tracer.

The wrapper is the innermost one, so automatic retries, pydantic and a base class get the outcome. Another one around
`__call__` takes what has come through unawaited.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from contextlib import nullcontext
from inspect import isawaitable, isfunction, unwrap
from types import FrameType, MethodType
from typing import Any

from celery._state import _task_stack
from celery.utils.log import worker_logger

from . import blocks, callers, database, declared, running, soft_limits
from .call import CURRENT, Call, follow_tracer, requests_of, traced_request
from .functions import APP, WAITERS, WORKER, Wrapper, function_of, has_synchronous_call, is_async, layers, own_calls

NO_WATCH = nullcontext()


class Awaiting(Wrapper):
    __slots__ = ("checked", "has_blocks", "task")
    #: The names of the tasks that `warn_if_unawaited` has seen. A method may serve several.
    checked: set[str]
    #: Whether it wraps synchronous code around an `async def`.
    has_blocks: bool
    task: Any

    @classmethod
    def around(cls, function: Any, task: Any = None) -> Any:
        self = super().around(function)
        self.task, self.checked = task, set()
        self.has_blocks = not is_async(function) if task is None else blocks.note_creations(function)
        return self

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        task = args[0] if self.task is None else self.task
        with blocks.watching(task) if self.has_blocks else NO_WATCH as watch:
            value = self.__wrapped__(*args, **kwargs)
            if not isawaitable(value):
                return value
            if not is_ours(task, value, sys._getframe(1), self.task is None or not task.celeriac_has_call):
                blocks.note_if_first(task)
                return value
            snapshot = watch.take(value) if watch else None
        if task.name not in self.checked:
            self.checked.add(task.name)
            warn_if_unawaited(task, None if self.task is None else self.__wrapped__)
        return snapshot.run(outcome_of, task, value) if snapshot else outcome_of(task, value)


class AwaitingMethod(Awaiting):
    def __get__(self, task: Any, owner: Any = None) -> Any:
        return self if task is None else MethodType(self, task)


def install(task: Any, awaits_all: bool, awaited_by: str | None) -> None:
    task = task._get_current_object() if hasattr(task, "_get_current_object") else task
    task.celeriac_awaits_all = awaits_all or getattr(task, "celeriac_awaits_all", False)
    calls = own_calls(task)
    task.celeriac_awaited_by, task.celeriac_has_call = awaited_by, bool(calls)
    follow_tracer(task.request_stack)
    database.import_asgiref()
    if asgiref := sys.modules.get("asgiref.sync"):
        soft_limits.pass_asgiref(asgiref.SyncToAsync)
    database.bound_of(task.app)  # a wrong value stops the start
    if awaited_by:
        declared.follow_errbacks()
    if calls and not is_wrapped(calls[0]):
        task.__class__.__call__ = AwaitingMethod.around(task.__class__.__call__)
    # Compiled code has no frames that would show what it does with the coroutine.
    if awaits_all or awaited_by or all(isfunction(unwrap(call)) for call in calls):
        wrap_function(task)
    if awaited_by == WORKER and calls:
        declared.follow_retries(task)


def wrap_function(task: Any) -> None:
    function = function_of(task)
    if cell := next(filter(None, map(pydantic_cell, layers(function))), None):
        if not is_wrapped(cell.cell_contents):
            cell.cell_contents = Awaiting.around(cell.cell_contents, task)
    elif not is_wrapped(function):
        setattr(task, "_orig_run" if hasattr(task, "_orig_run") else "run", Awaiting.around(function, task))


def is_wrapped(function: Any) -> bool:
    return any(isinstance(layer, Awaiting) for layer in layers(function))


def pydantic_cell(function: Any) -> Any:
    """Where the wrapper of `pydantic=True` keeps the app's function (`celery/app/base.py`)."""
    if getattr(function, "__globals__", {}).get("__name__") != "celery.app.base":
        return None
    return dict(zip(function.__code__.co_freevars, function.__closure__ or ())).get("task_fun")


def is_ours(task: Any, value: Any, caller: FrameType, is_outermost: bool) -> bool:
    awaits_all = getattr(task, "celeriac_awaits_all", False)
    awaited_by = getattr(task, "celeriac_awaited_by", None)
    if awaited_by == APP:
        if is_outermost and isinstance(value, Coroutine) and declared.is_called_by_celery(task):
            value.close()
            raise TypeError(f'{task.name} has awaited_by="app", but the app has not awaited its coroutine')
        return False
    if not (awaits_all or awaited_by or isinstance(value, Coroutine)):
        return False
    outer = CURRENT.get(None)
    if outer and not outer.is_eager and asyncio._get_running_loop():
        return False  # to wait for `apply()` would block the worker's loop
    if awaited_by == WORKER:
        return declared.is_called_by_celery(task)
    is_traced = awaits_all or (_task_stack.top is task and traced_request(requests_of(task)) is not None)
    return callers.expect_outcome(caller, task, is_traced, awaits_all)


def warn_if_unawaited(task: Any, function: Any) -> None:
    """The coroutine has come from the task's function, or without one from its `__call__`."""
    if function is not None:
        if not is_async(function) and hasattr(function, "__wrapped__") and is_async(unwrap(function)):
            worker_logger.warning(
                "A synchronous decorator of %s has returned its coroutine unawaited, so that runs outside of the "
                "decorator's locks and handlers. Make the decorator's wrapper an async def.",
                task.name,
            )
    elif not getattr(task, "celeriac_awaited_by", None) and has_synchronous_call(task):
        worker_logger.warning(
            "The __call__ of %s has returned its coroutine unawaited, so that runs outside of the call's locks, and "
            'without automatic retries. Give the task the option awaited_by="worker".',
            task.name,
        )


def outcome_of(task: Any, awaitable: Any) -> Any:
    call = Call(task, awaitable)
    try:
        database.prepare(task, call)
        for wait_for in () if CURRENT.get(None) else WAITERS:
            if wait_for(call):
                break
        else:
            running.run(task, call)
        return call.outcome()
    finally:
        if call.loan is not None:
            call.loan.detach()
        database.finish(call)
        call.leave()
