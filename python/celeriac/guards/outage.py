"""Lets tasks run while the result store is unreachable, where Celery would fail them or lose their results.

A state or a part of a chord is held (`held.py`), and its task goes on. A task that needs an answer of the store gets
the error as in Celery. Only if the app sets `celeriac_hold_results` does it wait for the first seconds of an outage.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any

from celery import states
from celery._state import _task_stack
from celery.utils.log import get_logger
from kombu.exceptions import EncodeError

from .. import limits, sends, wire
from ..own_settings import has_cure, own_setting
from . import held
from .patch import replace
from .reachability import can_be_asked, can_read, is_in_transaction, is_outage

#: For so many seconds of an outage, tasks wait in their slots.
MAX_WAIT = 10.0
#: Celery tries to store the outcome, then that error in the child, and then in the main process (`celery/app/trace.py`,
#: `celery/worker/request.py`). A write is held after as many attempts, so an exit loses none that Celery would store.
ATTEMPTS = 3
#: The start of a task whose time limits pause (`crates/python/src/pool/interrupt.rs`).
PAUSED = 2**63

Call = Callable[[], Any]

#: The task and the request whose outcome the main process stores.
SETTLED: ContextVar[tuple[Any, Any] | None] = ContextVar("settled", default=None)


class Outage:
    """Repeats the calls of one process, and tells the messenger while any of them waits."""

    def __init__(self) -> None:
        self.lets_tasks_wait = False
        self.reset()

    def reset(self, messenger: wire.Packets | None = None, page: Any = None) -> None:
        """Without a messenger, the calls of tasks are made once."""
        self.messenger, self.page = messenger, page
        self.waiting = 0
        #: When tasks stop waiting for the current outage.
        self.deadline: float | None = None
        self.lock = threading.Lock()
        self.held = held.HeldWrites(self.count)

    def applies(self) -> bool:
        return bool(self.messenger or SETTLED.get()) and not self.held.is_own_thread()

    def insist(self, backend: Any, call: Call) -> Any:
        """For a call whose answer the task needs. The main process never waits: it has to answer the messenger."""
        if SETTLED.get() or not self.lets_tasks_wait:
            return call()
        while True:
            try:
                answer, self.deadline = call(), None
                return answer
            except Exception as error:
                if not (self.applies() and is_outage(backend, error)) or time.monotonic() >= self.notice(error):
                    raise
            with self.pausing_time_limits():
                time.sleep(held.PAUSE)
                can_read(backend)  # which replaces Django's connection

    def write(self, backend: Any, call: Call, value: Any, later: Call | None = None, key: Hashable = None) -> Any:
        """For a call of the current task that stores this value, and can be repeated. `later` stands in for it then."""
        if not self.applies() or current() is None or is_rejected_on_failure(_task_stack.top):
            return call()
        if self.must_queue(backend):
            return None if self.hold(write_of(backend, later or call, value), key) else call()
        try:
            answer, self.deadline = self.attempt(backend, call, 1 if SETTLED.get() else ATTEMPTS), None
        except Exception as error:
            if not (is_outage(backend, error) and self.hold(write_of(backend, later or call, value), key)):
                raise
            self.notice(error)
            return None
        return answer

    def attempt(self, backend: Any, call: Call, times: int) -> Any:
        try:
            return call()
        except Exception as error:
            if times == 1 or not is_outage(backend, error):
                raise
        with self.pausing_time_limits():
            return self.attempt(backend, call, times - 1)

    def hold(self, write: held.Write, key: Hashable) -> bool:
        sends.note(is_confirmed=False)
        return self.held.add(write, key)

    def write_once(self, backend: Any, call: Call) -> Any:
        """For a call that cannot be repeated, and has to follow the held writes of its task."""
        must_follow = self.applies() and self.held.has_write_of(current()[1])
        is_held = must_follow and self.held.add(write_of(backend, call, None)._replace(is_repeatable=False))
        return None if is_held else call()

    def must_queue(self, backend: Any) -> bool:
        """It would overtake an earlier write of its task. Any other gets Celery's attempts: a kill loses memory."""
        if not self.held.writes or is_in_transaction(backend):
            return False
        return self.held.has_write_of(current()[1])

    def notice(self, error: Exception) -> float:
        """Returns the deadline."""
        if (deadline := self.deadline) is None:
            deadline = self.deadline = time.monotonic() + MAX_WAIT
            get_logger("celery.worker").error("The result store is unreachable, so results wait for it: %r", error)
        return deadline

    @contextmanager
    def pausing_time_limits(self) -> Iterator[None]:
        page, begun = self.page, time.monotonic_ns()
        if page is not None:
            since, page[limits.SINCE] = page[limits.SINCE], PAUSED
        self.count(1)
        try:
            yield
        finally:
            if page is not None and since != PAUSED:
                page[limits.SINCE] = since + time.monotonic_ns() - begun
            self.count(-1)

    def count(self, change: int) -> None:
        with self.lock:
            self.waiting += change
            if self.messenger:
                with suppress(OSError):  # the worker has ended
                    self.messenger.send(("outage", self.waiting > 0))


OUTAGE = Outage()
# A process that a task forks has neither the page nor the thread.
os.register_at_fork(after_in_child=OUTAGE.reset)


def current() -> Any:
    """The task and the request for which the store is called, or `None`."""
    task = _task_stack.top
    return SETTLED.get() if task is None else (task, task.request)


def is_rejected_on_failure(task: Any) -> bool:
    """A dead-letter queue then keeps its message, which is safer than a result in memory."""
    acks = getattr(task, "acks_on_failure", None)
    return getattr(task, "acks_late", False) and not (task.acks_on_failure_or_timeout if acks is None else acks)


def install(backend: Any) -> bool:
    """Returns whether the guard applies to this backend."""
    if not (has_cure(backend.app, "celeriac_hold_results") and can_be_asked(backend)):
        return False
    OUTAGE.lets_tasks_wait = own_setting(backend.app, "celeriac_hold_results") is not None
    guard(type(backend), "store_result", store_result)
    guard(type(backend), "on_chord_part_return", count_part)
    for name in ("save_group", "set_chord_size", "on_task_call"):
        guard(type(backend), name, OUTAGE.insist)
    return True


def guard(cls: type, name: str, perform: Callable[[Any, partial[Any]], Any]) -> None:
    def method(backend: Any, *args: Any, **kwargs: Any) -> Any:
        if current() is None:
            return original(backend, *args, **kwargs)
        return perform(backend, partial(original, backend, *args, **kwargs))

    method.__name__ = name
    original = replace(cls, method)


def store_result(backend: Any, call: partial[Any]) -> Any:
    given = dict(zip(("self", "task_id", "result", "state"), call.args), **call.keywords)
    task_id, is_final = given.get("task_id"), given.get("state") in states.READY_STATES
    if not is_final and given.get("state") not in (states.STARTED, states.RETRY):
        # The task's own `update_state`. It may retry on the error, which is safer than a result in memory.
        return OUTAGE.insist(backend, call)

    def later() -> None:
        # A retry may have ended on another worker meanwhile.
        if is_final or backend.get_task_meta(task_id, cache=False)["status"] not in states.READY_STATES:
            try:
                call()
            except EncodeError as error:
                if given.get("state") != states.SUCCESS:
                    raise
                backend.mark_as_failure(task_id, error, request=given.get("request"))

    return OUTAGE.write(backend, call, given.get("result"), later, None if is_final else str(task_id))


def count_part(backend: Any, call: Call) -> Any:
    """Only Redis counts the parts of a chord in a way that can be repeated."""
    is_repeatable = getattr(backend, "_chord_zset", False)
    return OUTAGE.write(backend, call, None) if is_repeatable else OUTAGE.write_once(backend, call)


def write_of(backend: Any, call: Call, value: Any) -> held.Write:
    task, request = current()
    return held.Write(backend, task, request, call, held.size_of(value, request.args, request.kwargs))
