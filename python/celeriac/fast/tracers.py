"""Builds the tasks' tracers once, before the fork, to save memory: a child that builds them writes to shared pages.

A tracer keeps its task's hooks and options as they were just before `worker_process_init`
(`celery/concurrency/prefork.py`). So it cannot be built later, and earlier only if no code of the app runs in between.
"""

from __future__ import annotations

import gc
import logging
import os
from collections.abc import Callable, Iterator
from functools import partial
from inspect import getattr_static
from multiprocessing import util
from types import CellType, FunctionType, MethodType
from typing import Any

from billiard.context import ForkProcess
from billiard.pool import Worker
from celery import signals
from celery.app import trace
from celery.app.registry import TaskRegistry
from celery.concurrency import prefork

from ..compat.patch import STOCK, package_of

#: The packages that change no task around a fork.
HARMLESS = STOCK | {"asyncio", "billiard", "builtins", "concurrent", "multiprocessing", "random", "threading"}
#: What `build_tracer` reads of a task.
ATTRIBUTES = (
    *("run", "before_start", "on_success", "after_return", "request_stack"),
    *("acks_late", "ignore_result", "resultrepr_maxsize", "track_started"),
)
#: What it reads of the configuration.
SETTINGS = ("task_acks_late", "task_inherit_parent_priority", "worker_deduplicate_successful_tasks")


class Tracers:
    def __init__(self, app: Any, hostname: str) -> None:
        self.tasks, self.count = app.tasks, len(app.tasks)
        #: The closure variables of a tracer that differ by process. All tracers share these cells, which a child
        #: refills.
        self.cells = {"pid": CellType(), "_does_info": CellType()}
        self.fill_cells()
        #: Keeps the shared tracers alive in a child that builds its own, because freeing them would copy their pages.
        self.shared = []
        self.unshared = []
        for name, task in self.tasks.items():
            if has_plain_attributes(task):
                task.__trace__ = self.with_cells(trace.build_tracer(name, task, app.loader, hostname, app=app))
                self.shared.append(task.__trace__)
            else:
                self.unshared.append((name, task))

    def adopt(self) -> None:
        """In a child: replaces `items` for one call, so that Celery's initializer skips the shared tracers."""

        def items() -> Any:
            del self.tasks.items
            self.fill_cells()
            return self.unshared

        # If the number of tasks has changed since the tracers were built, the child builds all of them itself.
        if len(self.tasks) == self.count:
            self.tasks.items = items

    def fill_cells(self) -> None:
        self.cells["pid"].cell_contents = os.getpid()
        self.cells["_does_info"].cell_contents = trace.logger.isEnabledFor(logging.INFO)

    def with_cells(self, tracer: Any) -> FunctionType:
        """A copy of the tracer whose closure uses `self.cells` for the variables of those names."""
        closure: Any = tuple(map(self.cells.get, tracer.__code__.co_freevars, tracer.__closure__))
        return FunctionType(tracer.__code__, tracer.__globals__, None, tracer.__defaults__, closure)


#: What each next child calls before Celery's initializer. The last entry stays, for all further children.
_preparations: list[Callable[[], None]] = [lambda: None]
_shared: Tracers | None = None


def share(worker: Any) -> None:
    """Builds the tracers before the first fork, for the first children only: later ones must see the app's changes."""
    global _shared
    app, children = worker.app, worker.min_concurrency if worker.autoscale else worker.concurrency
    if type(app.tasks) is not TaskRegistry:
        return
    _preparations[:] = [partial(read_settings_once, app)]
    # With this setting, a tracer creates the result backend.
    if children > 1 and not (app.conf.worker_deduplicate_successful_tasks or may_run_at_fork(app)):
        _shared = Tracers(app, worker.hostname)
        _preparations[:0] = [_shared.adopt] * children


def for_next_child() -> Callable[[], None]:
    """Returns the function that the next child calls before Celery's initializer."""
    return _preparations.pop(0) if len(_preparations) > 1 else _preparations[0]


def read_settings_once(app: Any) -> None:
    """Speeds up a child that builds its own tracers: caches `SETTINGS` during Celery's loop over the tasks."""

    def items() -> Iterator[Any]:
        del app.tasks.items
        attributes = vars(app.conf)
        values = {name: getattr(app.conf, name) for name in SETTINGS if name not in attributes}
        attributes.update(values)
        yield from app.tasks.items()
        for name in values:
            del attributes[name]

    if not may_run_in_initializer(app):
        app.tasks.items = items


def has_plain_attributes(task: Any) -> bool:
    """Whether the tracer reads no property of the task. A property may have another value in each process."""
    kinds = {type(getattr_static(task, name, None)) for name in ATTRIBUTES} - {FunctionType, MethodType, staticmethod}
    return is_harmless(type(task).__getattribute__) and not any(hasattr(kind, "__get__") for kind in kinds)


def may_run_at_fork(app: Any) -> bool:
    """Whether the app or one of its libraries has code between here and the tracers of a child."""
    called = [ForkProcess.start, ForkProcess._bootstrap, ForkProcess.run, Worker.__call__]
    called += (function for _, _, function in list(vars(util)["_afterfork_registry"]))
    if signals.worker_before_create_process.receivers or app.on_after_fork.receivers:
        return True
    return not all(map(is_harmless, called)) or may_run_in_initializer(app) or may_have_fork_hooks()


def may_run_in_initializer(app: Any) -> bool:
    """Whether code of the app runs in Celery's initializer, before that builds the tracers."""
    sent = (signals.setup_logging, signals.after_setup_logger, signals.after_setup_task_logger)
    # With `%i` in the name of the log file, each child sets up logging again, which sends these signals.
    if "%i" in os.environ.get("CELERY_LOG_FILE", "").lower() and any(signal.receivers for signal in sent):
        return True
    called = (
        *(Worker.after_fork, prefork.process_initializer, trace.build_tracer, trace.task_has_custom),
        *(app.loader.init_worker, app.loader.init_worker_process, app.loader.on_worker_process_init),
        *(app.log, app.log.setup, app.log.setup_logging_subsystem, app.set_current, app.finalize),
    )
    return not all(map(is_harmless, called))


def may_have_fork_hooks() -> bool:
    """Whether the app may use `os.register_at_fork`. Only `gc` finds its three lists, and not after `gc.freeze()`."""

    def marker() -> None:
        pass

    os.register_at_fork(before=marker, after_in_parent=marker, after_in_child=marker)
    lists = [each for each in gc.get_referrers(marker) if type(each) is list]
    return len(lists) != 3 or not all(is_harmless(hook) for hooks in lists for hook in hooks)


def is_harmless(member: Any) -> bool:
    return package_of(member.__func__ if type(member) is MethodType else member) in HARMLESS
