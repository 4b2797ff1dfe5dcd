"""A run of a resumable task on a worker: when it saves its checkpoints, where it stops, and how it ends.

At each checkpoint, it asks the worker whether to stop. At a *handover*, the task returns to its queue, and any worker
continues it. That needs stored progress, no running step and no uncommitted writes. The *record* holds the checkpoints,
and the `Saver` writes it. A *call* is one send of the task, with all its retries and handovers.
A *final* record is that of an ended call. A *closed* saver writes no more, since the next run may own the record.

The base class (`run.py`) has `steps` (the open steps, each true while its function runs), `cursors` (the positions of
loops that `keep_cursors` has yet to put into the record) and `has_advanced` (this run has finished a step or an item).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from time import monotonic
from typing import Any, TypeVar

from celery.exceptions import Ignore, Retry

from .message import Message
from .record import Record, new_record
from .run import CheckpointError, Interrupted, Run, logger
from .saver import Saver
from .store import Store
from .transactions import django_connections
from .workers import HANDOVER, REVOKED, Worker

T = TypeVar("T")

#: The seconds without a chance to stop that get a warning. Kubernetes kills a worker 30 s after SIGTERM.
LONG_STEP = 25.0
#: Why a run stops when a later message of its call is running too.
SUPERSEDED = "superseded"


class StoredRun(Run):
    def __init__(self, task: Any, store: Store, worker: Worker) -> None:
        super().__init__(task.app)
        self.request = task.request
        self.worker = worker
        self.message = Message(task)
        self.saver = Saver(store, self.message, self.warn)
        self.began = monotonic()
        #: When the task could last have stopped.
        self.last_chance = self.began
        #: Until when new steps wait for concurrent ones, so that the task can stop.
        self.drains_until: float | None = None
        #: Whether the store has a step or an item that this run has finished.
        self.has_progress = False
        self.has_warned_of_step = False
        self.uncommitted = self.transactions.uncommitted  # `holds_back()`: a finished step has uncommitted writes
        if not self.request.is_eager:
            self.transactions.include_outer()  # also follows transactions that began before the task

    def load(self) -> None:
        def stop_if_asked() -> None:
            if stop := self.worker.ask(monotonic() - self.began, False):  # `False`: it has stored no progress
                raise self.worker.outcome(stop)

        self.restore(self.saver.load(while_waiting=stop_if_asked))  # it waits while the store fails

    def report(self, text: str) -> None:
        logger.warning("Task %s %s", self.message.label, text)
        self.worker.report(text)

    # Checkpoints

    def checkpoint(self, is_end: bool = False) -> None:
        self.keep_cursors()
        self.stop_if_possible(outside_of_loop(self.save_and_ask, is_end))

    async def async_checkpoint(self, is_end: bool = False) -> None:
        self.keep_cursors()
        stop = await asyncio.wrap_future(in_thread(self.save_and_ask, is_end))
        if stop == HANDOVER and self.has_advanced and len(self.steps) > 1:  # other steps are open beside this one
            await self.wait_for_other_steps()
        if stop == HANDOVER and not self.is_saved():  # a concurrent step has ended
            stop = await asyncio.wrap_future(in_thread(self.save_and_ask, is_end))
        self.stop_if_possible(stop)

    async def wait_for_other_steps(self) -> None:
        self.drains_until = self.drains_until or monotonic() + LONG_STEP
        while any(self.steps.values()) and monotonic() < self.drains_until:
            await asyncio.sleep(0.02)

    def save_and_ask(self, is_end: bool) -> str | None:
        """Saves what is due, and returns why the task should stop. `is_end` means after a step or loop, not before."""
        saver = self.saver
        if monotonic() >= saver.due or (is_end and not saver.is_failing):  # a failing store gets only timed attempts
            self.save()
        # After a handover has lost the record, the run's length causes no further one, or the task might never end.
        seconds = 0 if saver.has_lost_record else monotonic() - self.began
        stop = self.worker.ask(seconds, self.has_progress)
        if stop == HANDOVER and not saver.is_failing:
            self.save()
        if saver.is_superseded:
            return SUPERSEDED
        return None if is_end else stop  # a task stops only before further work

    def stop_if_possible(self, stop: str | None) -> None:
        now = monotonic()
        self.due = now + self.pause  # a loop's next checkpoint
        if now - self.last_chance > LONG_STEP and not self.has_warned_of_step:
            self.has_warned_of_step = True
            place = repr(self.record["step"]) if self.record["step"] else "its first checkpoint"
            text = "Task %s could not stop for %.0f s, up to %s: a deploy may not wait so long"
            logger.warning(text, self.message.label, now - self.last_chance, place)

        is_idle = self.is_idle()  # no step runs, and no exception is being handled
        if is_idle:
            self.last_chance = now
        can_hand_over = is_idle and self.has_progress and self.is_saved() and not self.uncommitted.holds_back()
        if stop == HANDOVER and not can_hand_over:
            stop = None
        if stop and not self.saver.is_closed:
            self.stop = stop
        self.raise_if_stopped()

    # Saving

    def is_saved(self) -> bool:
        return self.saver.stored is self.record and not self.cursors

    def save(self, is_final: bool = False) -> None:
        with self.saver.lock:
            # A concurrent step changes `uncommitted`, then `record`, then `has_advanced`. They are read in reverse.
            has_advanced = self.has_advanced
            record = self.record
            if self.uncommitted.holds_back():
                return self.hold_back(is_final)
            self.saver.save(record, is_final)
            if self.saver.stored is record:
                self.has_progress = has_advanced and self.saver.store.is_shared  # other processes can read the store

    def hold_back(self, is_final: bool) -> None:
        """Stores nothing new, because the record counts writes as done that are not committed yet."""

        def make_checkpoint_due() -> None:
            self.due = 0.0

        if self.saver.is_closed:
            return
        effect = "it stores no checkpoint and is not handed over while they are not committed"
        self.warn(f"has writes in a transaction that outlasts a step or item: {effect}")
        # The next item after the commit gets a checkpoint. A timed one would seldom fall right after a commit.
        self.uncommitted.after_commit(make_checkpoint_due)
        if is_final and self.saver.stored:  # the last stored record is marked as final instead
            self.saver.save(self.saver.stored, is_final)

    def save_at_end(self, is_final: bool = False) -> None:
        self.save(is_final)
        record = self.record
        if not self.saver.is_closed:
            # `task_postrun` may still commit. Another thread then saves, since this one's connection is committing.
            self.uncommitted.after_commit(lambda: in_thread(self.saver.amend, record).result())

    def start_over(self) -> None:
        """Stores an empty record, so that the next run begins anew. A transaction of the task could undo the write."""
        kept: Record = {name: self.record[name] for name in ("handovers", "sender") if name in self.record}
        self.restore({**new_record(self.message.call), **kept})
        outside_of_loop(self.saver.save, self.record)
        if self.saver.stored is not self.record or self.transactions.is_in_own_atomic():
            raise CheckpointError("cannot discard the checkpoints in a transaction, or while the result store fails")
        self.saver.is_closed = True

    # The end of the run

    @contextmanager
    def active(self) -> Iterator[None]:
        """A task that has stopped is handed over even if it has caught the exception."""
        try:
            with super().active():
                yield
        except BaseException as error:
            if not self.stop or is_of_task(error):
                outside_of_loop(self.end_with_error, error)
                raise
        if self.stop:
            raise outside_of_loop(self.end_with_stop, self.stop) from None

    @contextmanager
    def retrying(self) -> Iterator[None]:
        """Surrounds `Task.retry`. It saves first, because the retry may start elsewhere before this run has ended."""
        self.raise_if_stopped()
        self.keep_cursors()
        outside_of_loop(self.save_at_end)
        try:
            yield
        except Retry:
            if self.transactions.is_in_own_atomic():
                # `Retry` rolls django-celery-results' write back. A copy counts as changed, so it is saved again.
                self.record = dict(self.record)
            else:
                self.saver.is_closed = True
            raise
        self.saver.is_closed = True

    def end_with_error(self, error: BaseException) -> None:
        if isinstance(error, Ignore):  # the task has ended by its own choice, as after `replace`
            if not self.stop:
                self.on_return()  # warns if the run has not come as far as the last one
            self.saver.remove()
            return
        with suppress(CheckpointError):
            self.keep_cursors()
        self.save_at_end(is_final=self.message.is_ended_by(error))
        self.saver.is_closed = True

    def end_with_stop(self, stop: str) -> Any:
        """Returns the exception for Celery's tracer."""
        if stop == SUPERSEDED:
            logger.warning("Task %s stops here, because a later message of it runs elsewhere", self.message.label)
            return Ignore()
        if stop == REVOKED:
            self.saver.remove()
        else:
            self.record = {**self.record, "handovers": self.record["handovers"] + 1}
            self.save()
            self.saver.is_closed = True
        return self.worker.outcome(stop)


def is_of_task(error: BaseException) -> bool:
    """Whether it is the task's own error, and not an interruption in some wrapper."""
    return isinstance(error, (Exception, SystemExit)) and not isinstance(error.__cause__, Interrupted)


def outside_of_loop(function: Callable[..., T], *args: Any) -> T:
    """Django refuses queries in the thread of an event loop."""
    return in_thread(function, *args).result() if asyncio._get_running_loop() else function(*args)


def in_thread(function: Callable[..., T], *args: Any) -> Future[T]:
    def work() -> T:
        try:
            return function(*args)
        finally:
            for connection in django_connections():
                connection.close()

    thread = ThreadPoolExecutor(1)
    future = thread.submit(work)
    thread.shutdown(wait=False)
    return future
