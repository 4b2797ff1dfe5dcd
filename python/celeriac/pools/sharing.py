"""Decides which tasks of the pool asyncio share threads for their tracers (`lanes.py`).

The app's synchronous code around a coroutine may block, or keep a lock or a thread-local value from the task's start to
its end. On a shared thread, that would stall other tasks or mix their data. Only the app can say that it does not.
"""

from __future__ import annotations

from typing import Any

from celery.utils.log import worker_logger
from celery.utils.threads import get_ident

from ..coroutines import is_coroutine_task
from ..coroutines.hooks import SIGNALS, app_hook, has_code_around


class Sharing:
    def __init__(self, app: Any) -> None:
        self.app = app
        self.decided: dict[str, bool] = {}
        #: The receivers at the time of these decisions. An app may connect more at any time.
        self.receivers: list[Any] = []
        self.logged: set[str] = set()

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
        # Checkpoints follow the transactions of the tracer's thread.
        if option is False or not is_coroutine_task(task) or hasattr(task, "celeriac_resumable"):
            return False
        if isinstance(get_ident(), int):  # Celery keeps its current tasks by greenlet if it can
            self.log_once("Each running coroutine has a thread. To let them share a few, install greenlet.")
            return False
        if option or (hook := app_hook(task)) is None:
            return True
        self.log_once(
            f"Each coroutine for which {name_of(hook)} runs has a thread. If the synchronous hooks of a task neither "
            "block nor keep a lock or thread-local state, give it the option shares_thread=True."
        )
        return False

    def log_once(self, text: str) -> None:
        if text not in self.logged:
            self.logged.add(text)
            worker_logger.warning("%s", text)


def keeps_thread_state(task: Any) -> bool:
    """Whether the app's code may have left something in the tracer's thread for the coroutine's functions."""
    option = getattr(task, "shares_thread", None)
    return not option and (option is False or has_code_around(task))


def name_of(function: Any) -> str:
    """`functools.wraps` gives a decorator's function the name of the task."""
    code = getattr(function, "__code__", None)
    return f"{code.co_name} ({code.co_filename}:{code.co_firstlineno})" if code else type(function).__qualname__
