"""Awaits `async def` tasks in Celery's synchronous tracer, in every pool.

| module | job |
|---|---|
| `functions` | finds a task's functions; an app without coroutines imports no other |
| `awaiting` | wraps a task's function, and awaits what it returns to the tracer |
| `callers` | tells whether the code between tracer and function runs the coroutine itself |
| `call` | one coroutine: its context, its interruption and its outcome |
| `loops` | the loop of each thread |
| `signals` | turns the signal of a time limit into an interruption |
| `lifespans` | the app's resources on a loop |
| `database` | Django's connections |
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any

from .functions import MAX_LAYERS as MAX_LAYERS
from .functions import function_of, is_async, layers, own_calls

#: The ways of the running pools to wait for a `Call`. If none returns true, the loop of the calling thread runs it.
WAITERS: list[Callable[[Any], bool]] = []


def prepare(app: Any, awaits_all: bool = False) -> None:
    """Must precede the tracers, so that Sentry's wrapper gets the outcome. `awaits_all` is for the pool asyncio."""
    for task in list(app.tasks.values()):
        prepare_task(task, awaits_all)


def prepare_task(task: Any, awaits_all: bool = False) -> None:
    if awaits_all or any(map(is_async, layers(function_of(task), *own_calls(task)))):
        from . import awaiting

        awaiting.waiters = WAITERS
        awaiting.install(task, awaits_all)


def await_eager_tasks() -> Callable[[], None]:
    """For a process without a worker. Returns what ends this for tasks that have not been called."""
    from celery import Task

    original = Task.apply

    @wraps(original)
    def apply(self: Any, *args: Any, **options: Any) -> Any:
        prepare_task(self.app._tasks.get(self.name, self))
        return original(self, *args, **options)

    Task.apply = apply
    return lambda: setattr(Task, "apply", original)


@contextmanager
def serving(wait_for: Callable[[Any], bool]) -> Iterator[None]:
    """Surrounds the life of a worker."""
    WAITERS.append(wait_for)
    try:
        yield
    finally:
        WAITERS.remove(wait_for)
        if loops := sys.modules.get(f"{__name__}.loops"):
            loops.close_idle()


def is_coroutine_task(task: Any) -> bool:
    """Whether it is an `async def` that no decorator or base class seems to run. Only a call shows this for certain."""
    outer: list[Any] = []
    for layer in (*layers(*own_calls(task)), *layers(function_of(task))):
        if is_async(layer):
            from .callers import may_run_coroutines

            return not any(may_run_coroutines(each, task) for each in outer)
        outer.append(layer)
    return False
