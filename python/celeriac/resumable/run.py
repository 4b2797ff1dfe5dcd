"""One run of a resumable task, and the rules that hold whether or not its checkpoints are stored."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from time import monotonic
from typing import Any
from uuid import uuid4

from celery import current_app
from celery._state import get_current_task
from celery.exceptions import SoftTimeLimitExceeded
from celery.utils.saferepr import saferepr
from kombu import serialization
from kombu.exceptions import SerializationError

from . import transactions

#: `crates/worker/src/task/resume/record.rs` describes the fields.
Record = dict[str, Any]

VERSION = 1
#: The most steps and loops of a task, and the most bytes of their names and values.
MAX_NAMES, MAX_SIZE = 1000, 256 << 10
#: The seconds between two checkpoints of a fast loop.
PAUSE = 0.2

CURRENT: ContextVar[Run] = ContextVar("run")
WITHIN_STEP: ContextVar[Run] = ContextVar("within_step")
#: The runs in all threads of this process.
ACTIVE: set[Run] = set()


class CheckpointError(Exception):
    """A task uses `step` or `each` in a way that cannot be resumed."""


def new_record(call: str = "", key: str | None = None) -> Record:
    head = {"version": VERSION, "call": call, "key": key or str(uuid4()), "handovers": 0}
    return {**head, "step": None, "cursor": None, "steps": {}, "cursors": {}, "loops": {}}


class Run:
    """A direct or eager call. It stores nothing, and never stops."""

    pause = PAUSE

    def __init__(self, app: Any) -> None:
        # MongoDB's `bson` is not one of kombu's.
        self.serializer = "json" if app.conf.result_serializer == "bson" else app.conf.result_serializer
        #: Each change replaces it, because another thread may be storing it.
        self.record = new_record()
        self.changing = threading.RLock()
        #: The cursors that are newer than the record.
        self.cursors: dict[str, Any] = {}
        self.names: set[str] = set()
        #: The steps that have begun and not ended, and whether the function of each runs.
        self.steps: dict[str, bool] = {}
        #: A weak reference to the iterator of the open loop. Only its end of life shows a `break` in `async for`.
        self.loop: Callable[[], Any] | None = None
        self.has_advanced = False
        #: The time of a loop's next checkpoint.
        self.due = 0.0
        self.transactions = transactions.Transactions()
        #: The caller's transactions, such as that of a test, do not count.
        self.outer_depth = transactions.django_depth()
        transactions.follow_sqlalchemy()

    @contextmanager
    def active(self) -> Iterator[None]:
        run, opened = CURRENT.set(self), transactions.OPEN.set(self.transactions)
        ACTIVE.add(self)
        try:
            yield
        finally:
            ACTIVE.discard(self)
            transactions.OPEN.reset(opened)
            CURRENT.reset(run)

    def begin(self, name: str, function: Any) -> None:
        if not isinstance(name, str) or not callable(function):
            raise CheckpointError(f"expected a name and a function, not {type(name)} and {type(function)}")
        # A later run skips the outer one, and so could not tell which names that has taken.
        if self.loop and self.loop() or WITHIN_STEP.get(None) is self:
            raise CheckpointError(f"{name!r} is inside a step or a loop, and these cannot be nested")
        if name in self.names:
            raise CheckpointError(f"the name {name!r} is used twice")
        if len(self.names) >= MAX_NAMES:
            raise CheckpointError(f"{name!r}: a task has at most {MAX_NAMES} steps and loops; use each() for items")
        transactions.follow_sqlalchemy()
        self.names.add(name)
        self.require_commit(name)

    def require_commit(self, name: str) -> None:
        # A session may be that of a concurrent step.
        has_changes = not self.steps and transactions.have_changes(self.transactions)
        if has_changes or transactions.django_depth() > self.outer_depth:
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

    def keep(self, part: str, name: str, value: Any) -> None:
        with self.changing:
            shown = {"step": name, "cursor": saferepr(value, 200)[:200] if part == "cursors" else None}
            self.record = self.copy(name, {**self.record, **shown, part: {**self.record[part], name: value}})
            self.has_advanced |= part != "loops"

    def keep_cursors(self) -> None:
        with self.changing:
            while self.cursors:
                self.keep("cursors", *self.cursors.popitem())

    def checkpoint(self, is_end: bool = False) -> None:
        """The task is before a step or an item, where it may stop; or at the end of a step or a loop."""
        self.keep_cursors()
        self.due = monotonic() + self.pause

    async def async_checkpoint(self, is_end: bool = False) -> None:
        self.checkpoint(is_end)

    def start_over(self) -> None:
        """It has stored nothing that it could discard."""


def current() -> Run:
    if run := CURRENT.get(None):
        return run
    if task := get_current_task():
        if getattr(task, "resumable", False):
            raise CheckpointError(f"{task.name} needs `from celeriac import each, step` at the top of its module")
        raise CheckpointError(f"{task.name} has steps, so it needs resumable=True")
    if ACTIVE:
        raise CheckpointError("this thread does not know its task; start it with contextvars.copy_context().run")
    return Run(current_app)
