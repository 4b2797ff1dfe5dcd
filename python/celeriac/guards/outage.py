"""Lets a task wait while the result store is unreachable, where Celery would fail it.

The task keeps its slot. So the pool bounds the results that wait, and further tasks stay with the broker.
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any
from uuid import UUID

from celery._state import _task_stack
from celery.utils.log import get_logger

from .. import limits, wire
from ..fast.path import replace

#: The errors of a connection, by the names that the libraries of stores give them.
UNREACHABLE = frozenset(
    (
        "ConnectionError",
        "ConnectionFailure",
        "InterfaceError",
        "NoHostAvailable",
        "OperationalError",
        "ReadOnlyError",
        "TimeoutError",
    )
)
#: After so many errors of a store that can be read, it is the write that can never succeed.
MAX_REFUSALS = 5
#: The pause between two attempts, in seconds.
PAUSE = 1.0
#: The start of a task whose time limits pause (`crates/python/src/pool/interrupt.rs`).
PAUSED = 2**63


class Outage:
    """Repeats the calls of one process, and tells the messenger while any of them waits."""

    def __init__(self) -> None:
        self.messenger: wire.Packets | None = None
        self.page: Any = None
        self.waiting = 0
        self.lock = threading.Lock()

    def insist(self, backend: Any, call: Callable[[], Any]) -> Any:
        try:
            return call()
        except Exception as error:
            # A transaction has ended with its connection, and only the task can leave it.
            if not is_unreachable(error) or getattr(django_connection(backend), "in_atomic_block", False):
                raise
            reason = repr(error)
        with self.waiting_for(reason):
            refusals = 0
            while True:
                refusals = refusals + 1 if can_read(backend) else 0
                time.sleep(PAUSE)
                try:
                    return call()
                except Exception as error:
                    if refusals >= MAX_REFUSALS or not is_unreachable(error):
                        raise

    @contextmanager
    def waiting_for(self, reason: str) -> Iterator[None]:
        page, begun = self.page, time.monotonic_ns()
        if page is not None:
            since, page[limits.SINCE] = page[limits.SINCE], PAUSED
        self.count(1, reason)
        try:
            yield
        finally:
            if page is not None and since != PAUSED:
                page[limits.SINCE] = since + time.monotonic_ns() - begun
            self.count(-1)

    def count(self, change: int, reason: str = "") -> None:
        with self.lock:
            self.waiting += change
            if self.waiting == 1 and reason:
                get_logger("celery.worker").error("The result store is unreachable, so tasks wait for it: %s", reason)
            if self.messenger:
                with suppress(OSError):  # the worker has ended, or a task has forked this process
                    self.messenger.send(("outage", self.waiting > 0))


OUTAGE = Outage()
# The page of the process that forks is not that of its copy.
os.register_at_fork(after_in_child=lambda: setattr(OUTAGE, "page", None))


def install(backend: Any, messenger: wire.Packets, page: Any) -> None:
    is_installed = OUTAGE.messenger is not None
    OUTAGE.messenger, OUTAGE.page = messenger, page
    if is_installed or not can_be_asked(backend):
        return
    # Other stores count the parts of a chord in a way that cannot be repeated.
    counting = ["on_chord_part_return"] if getattr(backend, "_chord_zset", False) else []
    for name in ("store_result", "save_group", "set_chord_size", "on_task_call", *counting):
        guard(type(backend), name)


def guard(cls: type, name: str) -> None:
    def method(backend: Any, *args: Any, **kwargs: Any) -> Any:
        # Outside of a task, this is the main process, which has to answer the messenger.
        if _task_stack.top is None:
            return original(backend, *args, **kwargs)
        return OUTAGE.insist(backend, partial(original, backend, *args, **kwargs))

    method.__name__ = name
    original = replace(cls, method)


def can_be_asked(backend: Any) -> bool:
    """Whether the backend has a store in which a worker can read results."""
    return {"DisabledBackend", "RPCBackend"}.isdisjoint(cls.__name__ for cls in type(backend).__mro__)


def is_unreachable(error: BaseException) -> bool:
    """Celery wraps the error when its own retries are over."""
    names = {cls.__name__ for one in (error, error.__cause__) for cls in type(one).__mro__}
    return not UNREACHABLE.isdisjoint(names) and "AuthenticationError" not in names


def django_connection(backend: Any) -> Any:
    """That of django-celery-results, or `None` for another backend."""
    if not (hasattr(backend, "TaskModel") and "django.db" in sys.modules):
        return None
    return sys.modules["django.db"].connections[backend.TaskModel._default_manager.db]


def can_read(backend: Any) -> bool:
    try:
        # Django replaces a broken connection only between tasks.
        if connection := django_connection(backend):
            connection.close_if_unusable_or_obsolete()
        backend.get_task_meta(str(UUID(int=0)), cache=False)
    except Exception as error:
        return not is_unreachable(error)
    return True
