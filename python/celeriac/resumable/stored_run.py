"""A run on a worker: it continues from the stored checkpoints, stores new ones, and stops when the worker asks."""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic
from typing import Any
from uuid import NAMESPACE_OID, UUID, uuid5

from celery.exceptions import Ignore, Reject, Retry, SoftTimeLimitExceeded
from celery.utils.log import get_logger

from . import transactions
from .run import CheckpointError, Record, Run, new_record
from .store import Store
from .workers import HANDOVER, REVOKED, Worker

logger = get_logger("celery.app.trace")

#: The seconds between two writes of a cursor.
INTERVAL = 2.0
#: Kubernetes kills a worker 30 s after SIGTERM.
LONG_STEP = 25.0
#: Why a run stops when a later message of its call is running too.
SUPERSEDED = "superseded"


class Interrupted(BaseException):
    """Unwinds a task that stops at a checkpoint. It passes `except Exception` and `autoretry_for`."""


class StoredRun(Run):
    def __init__(self, task: Any, store: Store, worker: Worker) -> None:
        super().__init__(task.app)
        self.request = request = task.request
        self.store, self.worker, self.id, self.label = store, worker, str(request.id), f"{task.name}[{request.id}]"
        self.name = task.name
        self.call = self.call_of(self.id)
        self.message = [request.retries or 0, request.get("celeriac_handovers") or 0]
        self.record = new_record(self.call, self.call if is_random(self.id) else None)
        self.stored: Record | None = None
        self.storing = threading.RLock()
        self.began = self.last_chance = self.store_at = monotonic()
        self.has_progress = self.is_failing = self.is_superseded = self.is_closed = self.has_warned = False
        self.is_timed = True
        #: Until when new steps wait for concurrent ones, so that the task can stop.
        self.drains_until: float | None = None
        self.outer_error = sys.exc_info()[1]
        self.stop: str | None = None
        self.transactions.has_caller = bool(request.is_eager)

    def call_of(self, task_id: str) -> str:
        """Tells this call from others that have had the id."""
        arguments = (self.request.get(name) or "" for name in ("argsrepr", "kwargsrepr"))
        call = "\n".join(map(str, (task_id, self.name, self.request.replaced_task_nesting or 0, *arguments)))
        return str(uuid5(NAMESPACE_OID, call.encode(errors="replace").decode()))

    def load(self) -> None:
        request, failed = self.request, self.request.get("celeriac_retry_of")
        is_repeated = (request.delivery_info or {}).get("redelivered") or request.get("celeriac_deliveries")
        is_original = not (any(self.message) or failed)
        is_first = is_original and not is_repeated
        found: Record | None
        while True:
            with self.tolerating("read"):
                own, is_final = self.store.read(self.id)
                found = self.store.read(str(failed))[0] if own is None and failed else own
                break
            if is_first:
                return
            if stop := self.worker.ask(monotonic() - self.began, False):
                raise self.worker.outcome(stop)
            time.sleep(INTERVAL)
        is_stale = is_original and is_final or is_first and not is_random(self.id)
        is_same_call = found and found["call"] == self.call_of(self.id if own else failed)
        continues = bool(is_same_call and not is_stale)
        if found and continues:
            self.record = {**found, "call": self.call}
            logger.info("Task %s continues from its checkpoint", self.label)
        elif found and not is_same_call and not is_first:
            logger.warning("Task %s has a checkpoint of other arguments, so it starts from the beginning", self.label)
        elif not is_first:
            logger.warning("Task %s has no checkpoint, so it starts from the beginning", self.label)
        # A task that waits in its queue for longer than `result_expires` would start over for ever.
        self.is_timed = bool(found or own or not self.message[1])
        self.save()
        if continues and not own and self.stored:
            with self.tolerating("remove"):
                self.store.remove(str(failed))

    @contextmanager
    def active(self) -> Iterator[None]:
        """A task that has stopped is handed over even if it has caught the exception."""
        try:
            with super().active():
                yield
        except BaseException as error:
            is_own = isinstance(error, (Exception, SystemExit)) and not isinstance(error.__cause__, Interrupted)
            if is_own or not self.stop:
                outside_of_loop(partial(self.end, error))
                raise
        if self.stop:
            raise outside_of_loop(partial(self.leave, self.stop)) from None

    def begin(self, name: str, function: Any) -> None:
        self.raise_if_stopped()
        super().begin(name, function)

    def checkpoint(self, is_end: bool = False) -> None:
        self.keep_cursors()
        self.obey(outside_of_loop(partial(self.exchange, is_end)))

    async def async_checkpoint(self, is_end: bool = False) -> None:
        self.keep_cursors()
        stop = await asyncio.wrap_future(in_thread(partial(self.exchange, is_end)))
        if stop == HANDOVER and self.has_advanced and len(self.steps) > 1:
            self.drains_until = self.drains_until or monotonic() + LONG_STEP
            while any(self.steps.values()) and monotonic() < self.drains_until:
                await asyncio.sleep(0.02)
        if stop == HANDOVER and self.stored is not self.record:  # a concurrent step has ended
            stop = await asyncio.wrap_future(in_thread(partial(self.exchange, is_end)))
        self.obey(stop)

    def exchange(self, is_end: bool) -> str | None:
        """Stores what is due, and returns why the task should stop."""
        if monotonic() >= self.store_at or is_end and not self.is_failing:
            self.save()
        stop = self.worker.ask(monotonic() - self.began if self.is_timed else 0, self.has_progress)
        if stop == HANDOVER and not self.is_failing:
            self.save()
        return SUPERSEDED if self.is_superseded else None if is_end else stop

    def obey(self, stop: str | None) -> None:
        now = monotonic()
        self.due = now + self.pause
        # An interruption would replace the exception that the task is handling.
        is_between = not any(self.steps.values()) and sys.exc_info()[1] in (None, self.outer_error)
        if now - self.last_chance > LONG_STEP and not self.has_warned:
            self.has_warned = True
            text = "Task %s could not stop for %.0f s, up to %r: a deploy may not wait so long"
            logger.warning(text, self.label, now - self.last_chance, self.record["step"])
        self.last_chance = now if is_between else self.last_chance
        is_stored = self.has_progress and self.stored is self.record and not self.cursors
        if stop and not self.is_closed and (stop != HANDOVER or is_between and is_stored):
            self.stop = stop
        self.raise_if_stopped()

    def raise_if_stopped(self) -> None:
        if self.stop:
            raise Interrupted(self.stop)

    def save(self, is_final: bool = False) -> None:
        with self.storing, self.tolerating("store"):
            has_advanced, record = self.has_advanced, self.record
            if self.is_closed or self.is_superseded or record is self.stored and not is_final:
                return
            found, was_final = self.store.read(self.id)
            # A kill or a lost connection during a handover leaves both the message and its copy.
            if found and self.stored and found["call"] == self.call and found["message"] > self.message:
                self.is_superseded = is_random(self.id)
            if not self.is_superseded:
                if was_final:  # Celery never replaces it
                    self.store.remove(self.id)
                self.store.write(self.id, {**record, "message": self.message}, is_final)
                self.stored, self.has_progress = record, has_advanced
                self.is_failing, self.store_at = False, monotonic() + INTERVAL

    def remove(self) -> None:
        with self.storing, self.tolerating("remove"):
            # A replacement has the same id, and may have started.
            if not self.is_closed and (self.store.read(self.id)[0] or {}).get("call") == self.call:
                self.store.remove(self.id)
        self.is_closed = True

    @contextmanager
    def tolerating(self, action: str) -> Iterator[None]:
        """A task goes on without its store, and spends at most a fifth of its time on attempts."""
        since = monotonic()
        try:
            yield
        except SoftTimeLimitExceeded:
            raise
        except Exception as error:
            logger.warning("Cannot %s the checkpoint of %s: %r", action, self.label, error)
            self.is_failing, self.store_at = True, monotonic() + max(INTERVAL, 4 * (monotonic() - since))
            for connection in transactions.django_connections():
                if connection.errors_occurred and not connection.in_atomic_block and not connection.is_usable():
                    connection.close()

    def start_over(self) -> None:
        self.cursors.clear()
        self.record = {**new_record(self.call), "handovers": self.record["handovers"]}
        outside_of_loop(self.save)
        if self.stored is not self.record or transactions.django_depth() > self.outer_depth:
            raise CheckpointError("cannot discard the checkpoints in a transaction, or while the result store fails")
        self.is_closed = True

    @contextmanager
    def retrying(self) -> Iterator[None]:
        """The retry may start on another worker before this run has ended."""
        self.raise_if_stopped()
        self.keep_cursors()
        outside_of_loop(self.save)
        try:
            yield
        except Retry:
            # With django-celery-results, the exception may roll the write back.
            self.is_closed |= transactions.django_depth() <= self.outer_depth
            self.record = dict(self.record)
            raise
        self.is_closed = True

    def end(self, error: BaseException) -> None:
        with suppress(CheckpointError):
            self.keep_cursors()
        if isinstance(error, Ignore):
            self.remove()
        self.save(is_final=isinstance(error, Exception) and not isinstance(error, (Reject, Retry)))
        self.is_closed = True

    def leave(self, stop: str) -> Any:
        if stop == SUPERSEDED:
            logger.warning("Task %s stops here, because a later message of it runs elsewhere", self.label)
            return Ignore()
        if stop == REVOKED:
            self.remove()
        self.record = {**self.record, "handovers": self.record["handovers"] + 1}
        self.save()
        self.is_closed = True
        return self.worker.outcome(stop)


def is_random(task_id: str) -> bool:
    try:
        return UUID(task_id).version == 4
    except ValueError:
        return False


def outside_of_loop(call: Callable[[], Any]) -> Any:
    """Django refuses queries in the thread of an event loop."""
    return in_thread(call).result() if asyncio._get_running_loop() else call()


def in_thread(call: Callable[[], Any]) -> Future[Any]:
    def work() -> Any:
        try:
            return call()
        finally:
            for connection in transactions.django_connections():
                connection.close()

    thread = ThreadPoolExecutor(1)
    future = thread.submit(work)
    thread.shutdown(wait=False)
    return future
