"""Fails a task whose own code gets its coroutine and never runs it. Celery would report a success."""

from __future__ import annotations

import weakref
from contextvars import ContextVar
from inspect import CORO_CREATED, getcoroutinestate, iscoroutine
from typing import Any, NoReturn

#: The coroutines that the running code of the app has got from its task's function.
HANDED: ContextVar[list[Any] | None] = ContextVar("celeriac.handed", default=None)


def note(value: Any) -> None:
    if iscoroutine(value) and (handed := HANDED.get()) is not None:
        handed.append(value)


def call_checked(task: Any, function: Any, args: Any, kwargs: Any) -> Any:
    """Calls the app's code, and fails if that has dropped each coroutine and returned nothing.

    An app may drop a first coroutine and run a second, return why it has skipped the task, or leave the coroutine to
    another thread's loop, which then still refers to it.
    """
    handed: list[Any] = []
    token = HANDED.set(handed)
    try:
        value = function(*args, **kwargs)
    finally:
        HANDED.reset(token)
    if value is None and handed and all(getcoroutinestate(each) == CORO_CREATED for each in handed):
        remaining = [weakref.ref(each) for each in handed]
        handed.clear()
        if all(each() is None for each in remaining):
            fail(task)
    return value


def fail(task: Any, value: Any = None) -> NoReturn:
    if iscoroutine(value):
        value.close()
    raise TypeError(
        f'The app has not awaited the coroutine of {task.name}. With awaited_by="worker", the worker does that, '
        "within the task's __call__."
    )
