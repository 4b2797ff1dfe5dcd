"""One *run* of a resumable task: from the call of its function to its end, or to its stop at a checkpoint.

`Run` tracks the open steps and loops, refuses those that could not be resumed, and keeps their values in `record`
(`record.py`). `StoredRun` adds what only a worker does: it stores that record, and stops. A `Scope` has the checkpoints
of the task, or of one item of a loop. A loop's *cursor* is the key of its last finished item. The *place* is the
last step or loop that has begun. `Scope.on_progress` and `on_end` warn if a later run works before it, or misses it.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from time import monotonic
from typing import Any, Protocol

from celery import current_app
from celery._state import get_current_task
from celery.exceptions import SoftTimeLimitExceeded
from celery.utils.log import get_logger
from kombu import serialization
from kombu.exceptions import SerializationError

from .record import Record, new_record, scope_of, with_scope
from .scope import Scope
from .transactions import Transactions

logger = get_logger("celery.app.trace")

#: The most steps and loops of a task or an item, and the most bytes of all names and values.
MAX_NAMES, MAX_SIZE = 1000, 256 << 10
MAX_WARNINGS = 10
#: The seconds between two checkpoints of a fast loop.
PAUSE = 0.2

CURRENT: ContextVar[Run] = ContextVar("run")
WITHIN_STEP: ContextVar[Run] = ContextVar("within_step")  # set from the start of a step to its end
#: The loop that this coroutine or thread has opened last, and those around it. They tell nesting from concurrency.
WITHIN_LOOPS: ContextVar[tuple[OpenLoop, ...]] = ContextVar("within_loops", default=())
#: The runs in all threads of this process.
ACTIVE: set[Run] = set()


class CheckpointError(Exception):
    """A task uses `step` or `each` in a way that cannot be resumed."""


class Interrupted(BaseException):
    """Unwinds a task that stops at a checkpoint. It passes `except Exception` and `autoretry_for`."""


class OpenLoop(Protocol):
    """What a run needs of a `Position` (`position.py`), the progress of one loop."""

    name: str
    scope: Scope
    states: Any  # the values of `loop.state`, of this loop and those around it
    is_routine: bool  # whether the end of the current item needs only a new cursor
    #: A weak reference to the loop's iterator. After a `break` in `async for`, only its death shows the loop's end.
    iterator: Callable[[], Any]

    def scope_of_item(self) -> Scope | None: ...

    def write(self) -> None: ...  # puts the cursor into its scope's data


class Run:
    """A direct or eager call. It stores nothing, and never stops."""

    pause = PAUSE

    def __init__(self, app: Any) -> None:
        # MongoDB's `bson` is not one of kombu's.
        self.serializer = "json" if app.conf.result_serializer == "bson" else app.conf.result_serializer
        #: The checkpoints. Each change makes a new object, because another thread may be storing the old one.
        self.record = new_record()
        self.changing = threading.RLock()
        self.outer_error = sys.exc_info()[1]  # what the caller is handling, and not the task
        self.warnings: set[str] = set()
        self.transactions = Transactions()
        self.rewind()

    def rewind(self) -> None:
        """The task's function is about to be called from its first line."""
        self.scope = Scope(scope_of(self.record), self.warn)
        #: The loops whose cursors are newer than the record, in the order of their first change.
        self.cursors: dict[OpenLoop, None] = {}
        #: The steps that have begun and not ended, and whether the function of each runs.
        self.steps: dict[str, bool] = {}
        #: The open loops, outermost first.
        self.loops: list[OpenLoop] = []
        #: The scopes of unfinished items that an earlier run has begun.
        self.resumed: list[Scope] = []
        self.has_advanced = False  # whether this run has finished a step or an item
        #: The time of a loop's next checkpoint.
        self.due = 0.0
        #: Why the task has been interrupted.
        self.stop: str | None = None
        #: The last name given to `idempotency_key`, and the last step in a loop of that name. `steps.py` warns by them.
        self.key_name: str | None = None
        self.keyed_step: str | None = None

    def restore(self, record: Record) -> None:
        self.cursors.clear()
        self.record = record
        self.scope = Scope(self.copy("the record", scope_of(record)), self.warn)

    @contextmanager
    def active(self) -> Iterator[None]:
        run, loops = CURRENT.set(self), WITHIN_LOOPS.set(())
        ACTIVE.add(self)
        try:
            with self.transactions.followed():  # tracks the task's transactions of Django and SQLAlchemy
                yield
        finally:
            ACTIVE.discard(self)
            WITHIN_LOOPS.reset(loops)
            CURRENT.reset(run)

    def current_scope(self) -> Scope | None:
        """The scope for a new step or loop. `None` if a loop is open, and the caller is outside of its current item."""
        while self.loops and self.loops[-1].iterator() is None:
            self.loops.pop()
        if not self.loops:
            return self.scope
        return self.loops[-1].scope_of_item() if self.loops[-1] in WITHIN_LOOPS.get() else None

    def begin(self, name: str) -> Scope:
        self.raise_if_stopped()
        # A later run skips the outer step, and so could not tell which names were used inside it.
        if WITHIN_STEP.get(None) is self:
            raise CheckpointError(f"{name!r} is inside a step, and steps cannot be nested")
        with self.changing:
            if not (scope := self.current_scope()):
                raise CheckpointError(f"{name!r} cannot run beside the loop {self.loops[-1].name!r}, or in its source")
            if name in scope.names:
                raise CheckpointError(f"the name {name!r} is used twice")
            if len(scope.names) >= MAX_NAMES:
                advice = "use each() for the loop around it"
                raise CheckpointError(f"{name!r}: a task has at most {MAX_NAMES} steps and loops; {advice}")
            scope.reach(name, self.is_in_handler())  # notes the name, and makes it the place outside of a handler
        self.require_commit(name)
        return scope

    def is_in_handler(self) -> bool:
        error = sys.exc_info()[1]
        return error is not None and error is not self.outer_error

    def is_idle(self) -> bool:
        """Whether the task may stop here. An interruption would replace an exception that the task is handling."""
        return not self.is_in_handler() and not any(self.steps.values())

    def raise_if_stopped(self) -> None:
        if self.stop:
            raise Interrupted(self.stop)

    def require_commit(self, name: str) -> None:
        if self.transactions.has_open(not self.steps):  # is_alone: no step is in progress
            raise CheckpointError(f"{name!r} is inside an open transaction; commit within each step or item")

    def copy(self, name: str, value: Any) -> Any:
        """The value as a later run reads it."""
        try:
            kind, encoding, data = serialization.dumps([value], self.serializer)
            if len(data) > MAX_SIZE:
                raise CheckpointError(f"{name!r}: the checkpoints exceed {MAX_SIZE} bytes; keep large data elsewhere")
            return serialization.loads(data, kind, encoding, accept=[kind])[0]
        except SerializationError as error:
            if isinstance(error.__context__, SoftTimeLimitExceeded):  # kombu wraps all exceptions
                raise error.__context__ from None
            raise CheckpointError(f"{name!r}: {self.serializer} cannot store its value or key: {error}") from error

    def keep_step(self, scope: Scope, name: str, value: Any) -> None:
        with self.changing:
            self.keep_cursors()
            scope.data["steps"][name] = self.copy(name, value)
            if not self.is_in_handler():
                self.on_progress(scope, name)
            elif scope.has_unfinished_loop():
                scope.data["handlers"][name] = True  # cleanup after an error; a later run warns if it skips it
            if scope is self.scope:
                scope.data.update(step=name, cursor=None)  # the position that the monitor shows
            try:
                self.renew_record(name)
            except CheckpointError:
                del scope.data["steps"][name]
                raise
            self.has_advanced = True

    def keep_cursors(self) -> None:
        """Brings the record up to date with the cursors of the loops, and with the place."""
        with self.changing:
            place = self.scope.data["place"]
            if self.cursors or place != self.record.get("place"):
                for loop in list(self.cursors):
                    loop.write()
                self.renew_record(place)
                self.cursors.clear()

    def renew_record(self, name: str) -> None:
        self.record = self.copy(name, with_scope(self.record, self.scope.data))

    def on_progress(self, scope: Scope, name: str) -> None:
        for loop in self.loops:
            loop.scope.on_progress(loop.name)
        scope.on_progress(name)

    def on_return(self) -> None:
        for scope in (self.scope, *self.resumed):
            scope.on_end()

    def warn(self, text: str) -> None:
        if text not in self.warnings and len(self.warnings) < MAX_WARNINGS:
            self.warnings.add(text)
            self.report(text)

    def report(self, text: str) -> None:
        logger.warning("A resumable task %s", text)

    def checkpoint(self, is_end: bool = False) -> None:
        """The task is before a step or an item, where it may stop; or at the end of a step or a loop."""
        self.keep_cursors()
        self.due = monotonic() + self.pause

    async def async_checkpoint(self, is_end: bool = False) -> None:
        self.checkpoint(is_end)

    def start_over(self) -> None:
        """Discards the stored checkpoints. A direct or eager call has none."""


def current() -> Run:
    if run := CURRENT.get(None):
        return run
    if task := get_current_task():
        if getattr(task, "resumable", False):
            raise CheckpointError(f"{task.name} needs `from celeriac import each, step` at the top of its module")
        raise CheckpointError(f"{task.name} has steps, so it needs resumable=True")
    if ACTIVE:  # a run in another thread has probably started this one
        raise CheckpointError("this thread does not know its task; start it with contextvars.copy_context().run")
    return Run(current_app)
