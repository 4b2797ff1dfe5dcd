"""Tells whether code of the app runs after a task's outcome is stored. Such code expects to find that outcome."""

from __future__ import annotations

from typing import Any

from celery import signals
from celery.app import trace

from ..compat.receivers import has_receivers_of_app


class Hooks:
    """The methods of a task, and the signals, that follow one kind of outcome."""

    def __init__(self, methods: tuple[str, ...], *followers: Any) -> None:
        self.methods, self.signals = methods, followers
        #: A copy of the signals' receivers, which shows when `app_has_receivers` is out of date.
        self.receivers: Any = None
        self.app_has_receivers = True
        #: Whether a task has one of the methods, by its tracer, which keeps the hooks that it had.
        self.has_methods: dict[Any, bool] = {}

    def follow(self, task: Any) -> bool:
        if (receivers := [signal.receivers for signal in self.signals]) != self.receivers:
            self.app_has_receivers = any(map(has_receivers_of_app, self.signals))
            self.receivers = list(map(list, receivers))
        if (has_methods := self.has_methods.get(task.__trace__)) is None:
            has_methods = any(trace.task_has_custom(task, name) for name in self.methods)
            self.has_methods[task.__trace__] = has_methods
        return self.app_has_receivers or has_methods


OF_SUCCESS = Hooks(("on_success", "after_return"), signals.task_success, signals.task_postrun)
OF_RETRY = Hooks(("on_retry", "after_return"), signals.task_retry, signals.task_postrun)
