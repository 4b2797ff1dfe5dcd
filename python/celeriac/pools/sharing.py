"""Decides which tasks of the pool asyncio share threads for their tracers (`lanes.py`).

The app's synchronous code around a coroutine may block, or keep a lock or a thread-local value from the task's start to
its end. On a shared thread, that would stall other tasks or mix their data. Only the app can say that it does not.
"""

from __future__ import annotations

from functools import cache, partial
from typing import Any

from celery.utils.log import worker_logger
from celery.utils.threads import get_ident

from ..coroutines import database, is_coroutine_task
from ..coroutines.hooks import SIGNALS, app_hook, has_code_around
from .runner import names_of


class Sharing:
    def __init__(self, app: Any) -> None:
        self.app = app
        self.decided: dict[str, bool] = {}
        #: The receivers at the time of these decisions. An app may connect more at any time.
        self.receivers: list[Any] = []
        self.log_once = cache(partial(worker_logger.warning, "%s"))

    def applies_to(self, name: str) -> bool:
        if self.receivers != [signal.receivers for signal in SIGNALS]:
            self.receivers = [list(signal.receivers) for signal in SIGNALS]
            self.forget()
        if (shares := self.decided.get(name)) is None:
            shares = self.decided[name] = name in self.app.tasks and self.decide(self.app.tasks[name])
        return shares

    def forget(self) -> None:
        self.decided = {}

    def decide(self, task: Any) -> bool:
        option = getattr(task, "shares_thread", None)
        # A resumable task needs its own thread, because its checkpoints follow that thread's database transactions.
        if option is False or not is_coroutine_task(task) or hasattr(task, "celeriac_resumable"):
            return False
        if isinstance(get_ident(), int):  # without greenlet, Celery identifies tasks by thread ids
            self.log_once("Each running coroutine has a thread. To let them share a few, install greenlet.")
            return False
        if option or (hook := app_hook(task)) is None:  # a hook is synchronous code of the app around the coroutine
            return True
        self.log_once(
            f"Each coroutine for which {name_of(hook)} runs has a thread. If the synchronous hooks of a task neither "
            "block nor keep a lock or thread-local state, give it the option shares_thread=True."
        )
        return False


def needs_tracer_thread(task: Any) -> bool:
    """Whether the app's code may have left something in the tracer's thread for the functions of `sync_to_async`.

    If so, these functions run in that thread, where they find its thread-local values. Other tasks are better off
    without that thread: they can end at a time limit while a function still runs.
    """
    option = getattr(task, "shares_thread", None)
    # `has_one_thread`: with `celeriac_django_connections=1`, all tasks of a loop run their functions in one thread.
    if option or not database.has_asgiref() or database.has_one_thread(task.app):
        return False
    return option is False or has_code_around(task)


def warn_of_time_limits(worker: Any) -> None:
    def has_limit(owner: Any) -> bool:
        return bool(owner.time_limit or owner.soft_time_limit)

    tasks = (task for name, task in worker.app.tasks.items() if not name.startswith("celery."))
    limited = [task for task in tasks if has_limit(task) or has_limit(worker)]
    if synchronous := [task for task in limited if not is_coroutine_task(task)]:
        worker_logger.warning(
            "Time limits cannot stop synchronous tasks in the pool asyncio. Run these in the pool prefork: %s",
            names_of(synchronous),
        )
    if held := [task for task in limited if is_coroutine_task(task) and needs_tracer_thread(task)]:
        worker_logger.warning(
            "In the pool asyncio, a task with synchronous hooks outlasts its time limit while a function of "
            "sync_to_async blocks in anything but a query: %s. Pass thread_sensitive=False for such a function.",
            names_of(held),
        )


def name_of(function: Any) -> str:
    """Names a hook by its code, because `functools.wraps` gives a decorator's function the `__name__` of the task."""
    code = getattr(function, "__code__", None)
    return f"{code.co_name} ({code.co_filename}:{code.co_firstlineno})" if code else type(function).__qualname__
