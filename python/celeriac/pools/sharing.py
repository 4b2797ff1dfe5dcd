"""Decides which tasks of the pool asyncio share threads for their tracers (`lanes.py`).

The app's synchronous code around a coroutine may block, or keep a lock or a thread-local value from the task's start to
its end. On a shared thread, that would stall other tasks or mix their data. Only the app can say that it does not.
"""

from __future__ import annotations

from collections.abc import Iterator
from inspect import iscoroutinefunction
from typing import Any

from celery import signals
from celery.app import trace
from celery.utils.log import worker_logger
from celery.utils.threads import get_ident

from ..compat.patch import package_of
from ..coroutines import MAX_LAYERS, is_coroutine_task

#: Their hooks do not block, and keep their state in the request or in context variables.
HARMLESS = frozenset(("celeriac", "celery", "ddtrace", "django_structlog", "opentelemetry", "sentry_sdk"))
METHODS = ("__call__", "before_start", "on_success", "on_retry", "on_failure", "after_return")
SIGNALS = (signals.task_prerun, signals.task_postrun, signals.task_success, signals.task_retry, signals.task_failure)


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


def app_hook(task: Any) -> Any:
    return next(filter(is_of_app, hooks_of(task)), None)


def keeps_thread_state(task: Any) -> bool:
    """Whether the app's code may have left something in the tracer's thread for the coroutine's functions."""
    option = getattr(task, "shares_thread", None)
    return not option and (option is False or has_code_around(task))


def has_code_around(task: Any) -> bool:
    """Whether synchronous code of the app runs in the task's tracer."""
    return not is_coroutine_task(task) or app_hook(task) is not None


def has_process_hook() -> bool:
    return any(map(is_of_app, signals.worker_process_init._live_receivers(None)))


def hooks_of(task: Any) -> Iterator[Any]:
    """The functions that run in the tracer's thread."""
    loader = task.app.loader
    called = [task.run, task.__trace__, trace.fast_trace_task, loader.on_task_init, loader.on_process_cleanup]
    called += (vars(owner)[name] for owner in (task, *type(task).__mro__) for name in METHODS if name in vars(owner))
    called += (receiver for signal in SIGNALS if signal.receivers for receiver in signal._live_receivers(task))
    for function in called:
        yield from (layer for layer in layers_of(function) if not iscoroutinefunction(layer))


def layers_of(function: Any) -> Iterator[Any]:
    """A function and those that it wraps, down to the first `async def`."""
    for _ in range(MAX_LAYERS):
        if function is None:
            return
        yield (function := getattr(function, "__func__", function))
        function = None if iscoroutinefunction(function) else getattr(function, "__wrapped__", None)


def is_of_app(function: Any) -> bool:
    return package_of(function) not in HARMLESS


def name_of(function: Any) -> str:
    """`functools.wraps` gives a decorator's function the name of the task."""
    code = getattr(function, "__code__", None)
    return f"{code.co_name} ({code.co_filename}:{code.co_firstlineno})" if code else type(function).__qualname__
