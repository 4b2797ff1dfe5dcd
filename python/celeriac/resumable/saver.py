"""Loads, saves and removes a resumable task's checkpoints, its *record*. The store may fail, and have other writers.

A *call* is one send of a task, with all its messages: the original, retries and handovers. `message.number` orders
them. A *final* record is that of a call that has ended. It expires like a result. A record's `call`
is a digest of the task's id, name and arguments, and its `sender` tells calls with the same digest apart: it is
the call's random `message.token`, or else the sending process. Its `key` determines the task's idempotency keys.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import monotonic
from typing import Any

from celery.exceptions import SoftTimeLimitExceeded

from ..compat.requests import is_random
from . import uncommitted
from .message import Message
from .record import Record
from .run import logger
from .store import Store
from .transactions import django_connections

#: The seconds between two writes of a cursor, a loop's position.
INTERVAL = 2.0


class Saver:
    def __init__(self, store: Store, message: Message, warn: Callable[[str], None]) -> None:
        self.store = store
        self.message = message
        self.warn = warn
        self.lock = threading.RLock()
        #: The record that this run has written last.
        self.stored: Record | None = None
        #: The time of the next regular write.
        self.due = 0.0
        self.is_failing = False
        #: Whether a later message of the call runs too.
        self.is_superseded = False
        #: Whether this run must write no more, because the task's next run may own the record by now.
        self.is_closed = False
        #: Whether the checkpoints have expired or been replaced while the task waited in its queue.
        self.has_lost_record = False

    def earlier_success(self) -> dict[str, Any] | None:
        """The stored result of a run whose acknowledgement was lost. Only a random id proves that it is this call's."""
        if self.message.is_redelivered and is_random(self.message.id):
            with self.tolerating("read"):
                return self.store.success(self.message.id)
        return None

    def load(self, while_waiting: Callable[[], None]) -> Record:
        """The record to begin with. Only a task with earlier runs waits for a store that fails."""
        message = self.message
        while True:
            with self.tolerating("read"):
                source = message.id
                found, has_ended = self.store.read(source)
                if not found and message.failed_id:  # `celeriac failed retry` has resent the task under a new id
                    source = message.failed_id
                    found, has_ended = self.store.read(source)
                break
            # The read has failed. Waiting is useless without an earlier run, or if no other process shares the store.
            if message.is_first or not self.store.is_shared:
                return message.new_record()
            while_waiting()
            time.sleep(INTERVAL)

        continued = self.continued(found, has_ended, source)
        record = continued or message.new_record()
        self.save(record)
        if continued and source != message.id and self.stored:  # the record has moved to the new id
            with self.tolerating("remove"):
                self.store.remove(source)
        return record

    def continued(self, found: Record | None, has_ended: bool, source: str) -> Record | None:
        """The record that was found under the id `source`, if this run continues it."""
        message = self.message
        if not found:
            reason = "no checkpoint"
            self.has_lost_record = bool(message.handovers)  # the run before a handover has stored one
        elif found["call"] != message.call_of(source):
            reason = "a checkpoint of other arguments"
        elif not message.continues(found, has_ended):
            reason = "a checkpoint of another call with its id"
            self.has_lost_record = message.is_redelivered and not has_ended
        else:
            logger.info("Task %s continues from its checkpoint", message.label)
            sender = {"sender": message.token} if message.token else {}
            return {**found, **sender, "call": message.call}
        text = f"has {reason}, so it starts from the beginning"
        if not found and not message.is_original:  # a retry or a handover
            self.warn(text)
        elif not message.is_first:  # it may only have been prefetched, or have retried with other arguments
            logger.warning("Task %s %s", message.label, text)
        return None

    def save(self, record: Record, is_final: bool = False) -> None:
        with self.lock, self.tolerating("store"):
            has_changed = is_final or record is not self.stored
            if self.is_closed or self.is_superseded or not has_changed:
                return
            found, was_final = self.store.read(self.message.id)
            self.is_superseded = self.is_of_later_message(found)
            if not self.is_superseded:
                self.write(record, is_final, was_final)

    def amend(self, record: Record) -> None:
        """Saves after the end of the run, unless another run has begun."""
        with self.lock, self.tolerating("store"):
            found, is_final = self.store.read(self.message.id)
            own = {**record, "message": self.message.number}
            if found and all(found.get(name) == own.get(name) for name in ("call", "key", "sender", "message")):
                self.write(record, is_final, is_final)

    def write(self, record: Record, is_final: bool, was_final: bool) -> None:
        if was_final:  # it is stored as a success, which Celery never overwrites
            self.store.remove(self.message.id)
        self.store.write(self.message.id, {**record, "message": self.message.number}, is_final)
        self.stored = record
        self.is_failing = False
        self.due = monotonic() + INTERVAL

    def is_of_later_message(self, found: Record | None) -> bool:
        """Whether a later message of the call wrote the record. An interrupted handover may leave two messages."""
        if not (found and self.stored and is_random(self.message.id)):
            return False
        return bool(found["call"] == self.message.call and found["message"] > self.message.number)

    def remove(self) -> None:
        with self.lock:
            if self.is_closed:
                return
            self.is_closed = True
            with self.tolerating("remove"):
                found, _ = self.store.read(self.message.id)
                # After `Task.replace`, the record may be that of the new task, which has the same id.
                if not found or found["call"] != self.message.call:
                    return
                with self.tolerating("remove"):
                    return self.store.remove(self.message.id)
                self.store.write(self.message.id, found, is_final=True)  # removal has failed, so let it expire

    @contextmanager
    def tolerating(self, action: str) -> Iterator[None]:
        """A task goes on without its store, and spends at most a fifth of its time on attempts."""
        since = monotonic()
        try:
            with uncommitted.noted_by(None):  # the store's writes are not the task's work
                yield
        except SoftTimeLimitExceeded:
            raise
        except Exception as error:
            logger.warning("Cannot %s the checkpoint of %s: %r", action, self.message.label, error)
            self.is_failing = True
            self.due = monotonic() + max(INTERVAL, 4 * (monotonic() - since))
            for connection in django_connections():
                if connection.errors_occurred and not connection.in_atomic_block and not connection.is_usable():
                    connection.close()  # the store may share it with the task, whose next query then reconnects
