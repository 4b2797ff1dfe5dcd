"""Lets tasks run while the result store is unreachable, where Celery would fail them or lose their results.

`backend.py` sends each call of the result backend to one of three methods:

| method | for | during an outage |
|---|---|---|
| `write` | a state, or a part of a chord on Redis | The write is held (`held.py`), and its task goes on. |
| `write_once` | a write that must not be repeated | It is held only behind an earlier write of its task. |
| `ask` | a call whose answer the task needs | It fails as in Celery: at once, or after 10 s if tasks wait. |
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from celery._state import _task_stack
from celery.utils.log import get_logger

from .. import limits, wire
from ..messenger import sends
from . import held
from .reachability import can_read, is_in_transaction, is_outage

#: How long tasks wait in their slots during an outage, in seconds.
MAX_WAIT = 10.0
#: Celery tries to store the outcome, then that error in the child, and then in the main process (`celery/app/trace.py`,
#: `celery/worker/request.py`). A write is held after as many attempts, so an exit loses none that Celery would store.
ATTEMPTS = 3
#: The start of a task whose time limits pause (`crates/python/src/pool/interrupt.rs`).
PAUSED = 2**63

Call = Callable[[], Any]

#: The task and the request whose outcome the main process stores. It must answer the messenger, so it never waits.
SETTLED: ContextVar[tuple[Any, Any] | None] = ContextVar("settled", default=None)


class Outage:
    """What one process does about an outage. It tells the messenger while any call or write waits."""

    def __init__(self) -> None:
        self.lets_tasks_wait = False
        self.reset()

    def reset(self, messenger: wire.Packets | None = None, page: Any = None, holds: bool = True) -> None:
        """Without a messenger, or without `holds`, the calls of tasks are made once."""
        self.messenger, self.page, self.holds = messenger, page, holds
        self.waiting = 0
        #: When tasks stop waiting for the current outage. It is `None` while the store answers.
        self.deadline: float | None = None
        self.lock = threading.Lock()
        self.held = held.HeldWrites(self.count_waiting)

    def write(self, backend: Any, call: Call, value: Any, later: Call | None = None, key: Hashable = None) -> Any:
        """Stores a value of the current task, or holds the write. Without room for it, the task gets the error.

        A held write calls `later` if that is given, and replaces a held one with the same `key`.
        """
        if self.held.writes and self.may_hold() and self.would_overtake() and not is_in_transaction(backend):
            is_held = self.hold(held_write(backend, later or call, value), key)
            return None if is_held else call()
        try:
            answer = self.try_as_often_as_celery(backend, call)
        except Exception as error:
            if not (self.may_hold() and is_outage(backend, error)):
                raise
            is_held = self.hold(held_write(backend, later or call, value), key)
            if not is_held:
                raise
            self.note_outage(error)
            return None
        if self.deadline is not None and self.may_hold():
            self.deadline = None
        return answer

    def write_once(self, backend: Any, call: Call) -> Any:
        if not (self.is_active() and self.would_overtake()):
            return call()
        is_held = self.held.add(held_write(backend, call, None)._replace(is_repeatable=False))
        return None if is_held else call()

    def ask(self, backend: Any, call: Call) -> Any:
        if SETTLED.get() or not self.lets_tasks_wait:
            return call()
        while True:
            try:
                answer = call()
            except Exception as error:
                if not (self.is_active() and is_outage(backend, error)):
                    raise
                deadline = self.note_outage(error)
                if time.monotonic() >= deadline:
                    raise
            else:
                self.deadline = None
                return answer
            with self.pausing_time_limits():
                time.sleep(held.PAUSE)
                can_read(backend)  # which replaces Django's connection

    def is_active(self) -> bool:
        """The thread that repeats held writes has to see their errors."""
        return bool((self.messenger and self.holds) or SETTLED.get()) and not self.held.is_own_thread()

    def may_hold(self) -> bool:
        return self.is_active() and has_current() and not is_rejected_on_failure(_task_stack.top)

    def would_overtake(self) -> bool:
        """Whether the current task has a held write. Other tasks still try the store, because a kill loses memory."""
        return bool(self.held.writes) and self.held.has_write_of(current()[1])

    def try_as_often_as_celery(self, backend: Any, call: Call) -> Any:
        """Raises the last error. Only the first attempt counts towards the task's time limits."""
        try:
            return call()
        except Exception as error:
            if SETTLED.get() or not (self.may_hold() and is_outage(backend, error)):
                raise
        with self.pausing_time_limits():
            for attempt in range(2, ATTEMPTS + 1):
                try:
                    return call()
                except Exception as error:
                    if attempt == ATTEMPTS or not is_outage(backend, error):
                        raise

    def hold(self, write: held.Write, key: Hashable) -> bool:
        """Returns false if there is no room."""
        sends.note(is_confirmed=False)
        return self.held.add(write, key)

    def note_outage(self, error: Exception) -> float:
        """Logs the start of an outage. Returns the time until which tasks wait for it."""
        if (deadline := self.deadline) is None:
            deadline = self.deadline = time.monotonic() + MAX_WAIT
            get_logger("celery.worker").error("The result store is unreachable, so results wait for it: %r", error)
        return deadline

    @contextmanager
    def pausing_time_limits(self) -> Iterator[None]:
        """The messenger measures from the start on the page, which moves by the length of the pause."""
        page, begun = self.page, time.monotonic_ns()
        if page is not None:
            since, page[limits.SINCE] = page[limits.SINCE], PAUSED
        self.count_waiting(1)
        try:
            yield
        finally:
            if page is not None and since != PAUSED:
                page[limits.SINCE] = since + time.monotonic_ns() - begun
            self.count_waiting(-1)

    def count_waiting(self, change: int) -> None:
        with self.lock:
            self.waiting += change
            if self.messenger:
                with suppress(OSError):  # the worker has ended
                    self.messenger.send(("outage", self.waiting > 0))


OUTAGE = Outage()
# A process that a task forks has neither the page nor the thread.
os.register_at_fork(after_in_child=OUTAGE.reset)


def has_current() -> bool:
    return _task_stack.top is not None or SETTLED.get() is not None


def current() -> Any:
    """The task and the request for which the store is called, or `None`."""
    task = _task_stack.top
    return SETTLED.get() if task is None else (task, task.request)


def is_rejected_on_failure(task: Any) -> bool:
    """A dead-letter queue then keeps its message, which is safer than a result in memory."""
    if not getattr(task, "acks_late", False):
        return False
    acks_on_failure = getattr(task, "acks_on_failure", None)  # since Celery 5.7
    return not (task.acks_on_failure_or_timeout if acks_on_failure is None else acks_on_failure)


def held_write(backend: Any, call: Call, value: Any) -> held.Write:
    task, request = current()
    return held.Write(backend, task, request, call, held.size_of(value, request.args, request.kwargs))
