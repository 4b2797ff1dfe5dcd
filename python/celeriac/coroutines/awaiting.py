"""Wraps a task's function, and awaits what it returns to the tracer.

The wrapper is the innermost one, so automatic retries, pydantic and a base class get the outcome. Another one around
`__call__` takes what has come through unawaited.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial, update_wrapper
from inspect import isawaitable, isfunction, signature, unwrap
from types import FrameType, MethodType
from typing import Any

from celery._state import _task_stack

from . import callers, database, loops
from .call import CURRENT, Call, follow_tracer, requests_of
from .functions import function_of, layers, own_calls

#: The package's `WAITERS`, which the pools fill without importing this module.
waiters: list[Any] = []


class Awaiting(partial):  # type: ignore[type-arg]
    """`iscoroutinefunction` looks through a `partial`, so the app still finds its `async def`."""

    __slots__ = ("task",)
    task: Any

    @classmethod
    def around(cls, function: Any, task: Any = None) -> Awaiting:
        self = cls(function.__func__, function.__self__) if type(function) is MethodType else cls(function)
        update_wrapper(self, function)
        if type(function) is MethodType and sys.version_info < (3, 12):  # it would unwrap this, and show `self`
            with suppress(TypeError, ValueError):
                vars(self)["__signature__"] = signature(function)
        self.task = task
        return self

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("__wrapped__"), name)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        value = self.__wrapped__(*args, **kwargs)
        task = args[0] if self.task is None else self.task
        return outcome_of(task, value) if isawaitable(value) and is_ours(task, value, sys._getframe(1)) else value


class AwaitingMethod(Awaiting):
    def __get__(self, task: Any, owner: Any = None) -> Any:
        return self if task is None else MethodType(self, task)


def install(task: Any, awaits_all: bool) -> None:
    task = task._get_current_object() if hasattr(task, "_get_current_object") else task
    task.celeriac_awaits_all = awaits_all or getattr(task, "celeriac_awaits_all", False)
    follow_tracer(task.request_stack)
    calls = own_calls(task)
    if calls and not is_wrapped(calls[0]):
        task.__class__.__call__ = AwaitingMethod.around(task.__class__.__call__)
    # Compiled code has no frames that would show what it does with the coroutine.
    if awaits_all or all(isfunction(unwrap(call)) for call in calls):
        wrap_function(task)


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


def is_ours(task: Any, value: Any, caller: FrameType) -> bool:
    awaits_all = getattr(task, "celeriac_awaits_all", False)
    if not (awaits_all or isinstance(value, Coroutine)):
        return False
    outer = CURRENT.get(None)
    if outer and not outer.is_eager and asyncio._get_running_loop():
        return False  # to wait for `apply()` would block the worker's loop
    is_traced = _task_stack.top is task and not all(each.called_directly for each in requests_of(task))
    return callers.expect_outcome(caller, task, is_traced, awaits_all)


def outcome_of(task: Any, awaitable: Any) -> Any:
    call = Call(task, awaitable)
    try:
        database.prepare(task, call)
        for wait_for in () if CURRENT.get(None) else waiters:
            if wait_for(call):
                break
        else:
            loops.run(call)
        return call.outcome()
    finally:
        call.leave()
