"""Awaits `async def` tasks in Celery's synchronous tracer, in every pool.

| module | job |
|---|---|
| `functions` | finds a task's functions, and who awaits them; the only module that an app without coroutines imports |
| `awaiting` | wraps a task's function, and awaits what it returns to the tracer |
| `blocks` | gives a coroutine the state of the synchronous code that has returned it unawaited |
| `callers` | tells Celery's calls of a task, which are awaited, from the app's |
| `unawaited` | fails a task whose coroutine the app has got and has not run |
| `retries` | applies automatic retries under an `async def __call__` |
| `call` | one coroutine: its context, its interruption and its outcome |
| `loops` | keeps the loop of each thread, and closes it |
| `running` | runs one coroutine on that loop |
| `hooks` | finds the app's synchronous code around a coroutine |
| `tracer_thread` | runs the functions of `sync_to_async` in the tracer's thread |
| `stand_in` | runs that thread's loop meanwhile |
| `thread_locals` | lends that thread's `threading.local` values to the stand-in |
| `loans` | shows them to a coroutine or a function in a thread that serves other tasks too |
| `signals` | turns the signal of a time limit into an interruption |
| `soft_limits` | the exception of a soft limit, and its way through libraries |
| `lifespans` | the app's resources on a loop |
| `database` | Django's connections and threads |
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from typing import Any

from .functions import APP, WAITERS, WORKER, awaited_by, awaiter_of, function_of, has_coroutine, is_async
from .functions import is_coroutine_task as is_coroutine_task


def prepare(app: Any, awaits_all: bool = False) -> None:
    """Wraps the coroutine tasks, before the tracers are built, so that Sentry's wrapper there sees the outcome.

    The pool asyncio sets `awaits_all`: the worker then awaits any awaitable that any task returns.
    """
    for task in list(app.tasks.values()):
        prepare_task(task, awaits_all)


def prepare_task(task: Any, awaits_all: bool = False) -> None:
    if awaited_by(task) == WORKER or awaits_all or has_coroutine(task):
        from . import awaiting

        awaiting.install(task, awaits_all)


def await_eager_tasks() -> Callable[[], None]:
    """Makes `Task.apply` await coroutines without a worker. Returns an undo; tasks called until then stay wrapped."""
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
    """Surrounds the life of a worker. Each coroutine is offered to `wait_for`, which returns whether it has run it."""
    WAITERS.append(wait_for)
    try:
        yield
    finally:
        WAITERS.remove(wait_for)
        if loops := sys.modules.get(f"{__name__}.loops"):
            loops.close_idle()


def refuse_if_green(pool: Any, call: Any) -> bool:
    """A `wait_for` of `serving` that refuses gevent and eventlet, whose other greenlets would find the loop running."""
    if pool.is_green:
        raise RuntimeError(f"{call.name} is a coroutine, which gevent and eventlet cannot run; use another pool")
    return False


def needs_declaration(task: Any) -> bool:
    """Whether an `async def` task lacks `awaited_by`, and fails unless the app's code around it runs the coroutine."""
    return not awaited_by(task) and awaiter_of(task) == APP and is_async(function_of(task))
