"""Keeps the writes of a task's end that a server has not taken. They wait in the messenger, and outlast this process.

The *end* is what a task stores and sends as it finishes: its result, a retry, the next steps and errbacks.

1. A write is tried where Celery makes it: `publishing.py` guards messages, and `backend.py` the result store.
2. If the server refuses it or is away, it joins its task's `Ending`. So do all later ones, which keeps their order.
   The count of a chord's part also joins it while another run has the claim on the body (`claims.py`).
3. When the tracer returns, they go to the messenger, which settles the task after them
   (`crates/python/src/host/writer.rs`).
4. The messenger has `main/writer.py` try each again, by the same guards.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from time import monotonic_ns
from typing import Any

from celery._state import _task_stack

from .. import limits
from ..compat import policy
from ..messenger.writes import Write, hand_over

#: For so many nanoseconds a write does not count towards its task's time limits. Celery's own timeouts are shorter.
GRACE = 150 * 10**9

CURRENT: ContextVar[Ending | None] = ContextVar("ending", default=None)
#: The page of a process that runs one task at a time. The messenger reads the running task's start time there.
page: Any = None


class Dropped(BaseException):
    """The worker has lost the task, so its outcome is not stored. This leaves the tracer before the task's hooks."""


class Ending:
    """What one run of a task has left to write."""

    #: Whether the running code belongs to the task's end. If not, a failed write raises its error in the task.
    is_writing = False
    #: Whether that code only sends tasks, so that `backend.py` skips the subscriptions to their results.
    is_calling = False
    #: Whether `main/writer.py` is repeating a write, whose first attempt may have arrived in part.
    is_repeated = False
    #: When the run's retry is due, and whether the run has stored a final state itself. `retries.py` reads both.
    retry_due, has_outcome = float("inf"), False
    is_over = False
    #: Why the first write waits.
    error: Exception | None = None
    #: The channels of RabbitMQ that may still have to confirm its messages (`confirms.py`).
    channels: tuple[Any, ...] = ()
    #: Whether its result has to wait for these confirms, because a message may yet fail the task.
    confirms_first = False
    #: Collects the end for one commit, if the broker's database has the results too (`commit.py`).
    commit: Any = None

    def __init__(self, app: Any, name: str, task_id: Any) -> None:
        self.app, self.name, self.id = app, name, task_id
        self.writes: deque[Write] = deque()

    def holds(self) -> bool:
        """Whether `celeriac_hold_results` is on, so that writes wait through any outage."""
        return policy.of(self.app).holds_results

    def add(self, write: Write, error: Exception | None = None) -> None:
        """Keeps a write for later. Any thread may call it; after `finish`, the write goes to the messenger at once."""
        self.error = self.error or error
        self.writes.append(write)
        if self.is_over:
            self.finish()

    def confirm(self) -> None:
        """Waits for RabbitMQ's confirms. A message that gets none joins the writes."""
        channels, self.channels, self.confirms_first = self.channels, (), False
        for channel in channels:
            unhurried(channel.wait_for, self)

    def finish(self) -> None:
        self.confirm()
        self.is_over = True
        writes = [self.writes.popleft() for _ in range(len(self.writes))]
        if writes:
            hand_over(self.app, self.name, self.id, writes)


def current() -> Ending | None:
    """The `Ending` of the running task. A coroutine that outlives its task still sees that one, and gets `None`."""
    ending = CURRENT.get()
    return None if ending is None or ending.is_over else ending


@contextmanager
def of(app: Any, name: str, task_id: Any) -> Iterator[Ending]:
    """Guards the writes that this thread makes for a task."""
    token = CURRENT.set(ending := Ending(app, name, task_id))
    try:
        yield ending
    finally:
        CURRENT.reset(token)
        ending.finish()


def writing(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls a function of Celery's whose writes belong to the end of the current task."""
    if (ending := current()) is None or ending.is_writing:
        return function(*args, **kwargs)
    ending.is_writing = True
    try:
        return function(*args, **kwargs)
    finally:
        ending.is_writing = False


def calling(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Like `writing`, for a function that only sends tasks and reads none of their results."""
    if (ending := current()) is None or ending.is_calling:
        return function(*args, **kwargs)
    ending.is_calling = True
    try:
        return writing(function, *args, **kwargs)
    finally:
        ending.is_calling = False


def concluding(function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Like `calling`, for a function after which the task's own code does not go on, so that its messages can wait."""
    if (ending := current()) and ending.commit and ending.commit.is_open:
        return ending.commit.collect(function, *args, **kwargs)
    return calling(function, *args, **kwargs)


def unhurried(function: Callable[..., Any], /, *args: Any) -> Any:
    """Pauses time limits for a call: the task's start (`SINCE`) moves by `GRACE`, and in the end by the time taken."""
    if page is None or not page[limits.RUNNING]:
        return function(*args)
    since, begun = page[limits.SINCE], monotonic_ns()
    page[limits.SINCE] = since + GRACE
    try:
        return function(*args)
    finally:
        page[limits.SINCE] = since + monotonic_ns() - begun


@contextmanager
def as_current(task: Any, request: Any) -> Iterator[None]:
    """Makes a task the current one, because a chord's body gets its parent, root and priority from that."""
    _task_stack.push(task)
    task.request_stack.push(request)
    try:
        yield
    finally:
        task.request_stack.pop()
        _task_stack.pop()
