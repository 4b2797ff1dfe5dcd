"""Bounds how many tasks of a loop have Django connections at once. Each of these *holders* has one *slot*.

A task, here its `Session`, waits for a slot in its own thread, just before it connects. It may take the slot of an idle
holder. These slots are not the worker's slots for tasks.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic

from celery.utils.log import worker_logger

from .session import Session

SETTING = "celeriac_django_connections"
#: A task keeps its connections for so many seconds after a query, because another one often follows.
GRACE = 0.005
#: Holders that cannot give up their slots may wait for a task that has none. So after these seconds, one more connects.
STALL = 5.0


class Slots:
    def __init__(self, bound: int) -> None:
        self.bound = bound
        #: Since when each holder has made no query, or `None` while it makes one.
        self.holders: dict[Session, float | None] = {}
        self.changed = threading.Condition()
        #: Waiting tasks queue at this lock, so only one at a time looks for a slot.
        self.turn = threading.Lock()
        self.has_warned = False

    def acquire(self, holder: Session) -> None:
        if holder in self.holders:
            return
        with self.turn_of(holder), self.changed:
            if self.bound == 1:
                # All tasks then share one thread, in which a wait would hold up the task that is waited for.
                self.take_idle_slot(grace=0)
            else:
                self.wait_for_slot(holder)
            self.holders[holder] = None

    def wait_for_slot(self, holder: Session) -> None:
        """Returns when a slot is free, or after `STALL` if the idle holders cannot give theirs up."""
        since = monotonic()
        while len(self.holders) >= self.bound:
            holder.raise_if_interrupted()
            if self.take_idle_slot(GRACE):
                return
            if self.evictable():
                self.changed.wait(GRACE)
            elif any(time is not None for time in self.holders.values()) and monotonic() - since >= STALL:
                self.warn()
                return
            else:
                self.changed.wait(STALL / 10)

    def evictable(self) -> dict[Session, float]:
        """The idle holders that lose nothing with their connections, and since when each is idle."""
        return {each: time for each, time in self.holders.items() if time is not None and each.may_reconnect()}

    def take_idle_slot(self, grace: float) -> bool:
        """Closes the connections of the holder that is idle the longest, if that is at least `grace`."""
        idle = self.evictable()
        other = min(idle, key=idle.__getitem__, default=None)
        if other is None or monotonic() - idle[other] < grace:
            return False
        del self.holders[other]
        other.close_opened()
        return True

    @contextmanager
    def turn_of(self, holder: Session) -> Iterator[None]:
        while not self.turn.acquire(timeout=STALL / 5):
            holder.raise_if_interrupted()
        try:
            yield
        finally:
            self.turn.release()

    def note(self, holder: Session, is_idle: bool) -> None:
        with self.changed:
            if holder in self.holders:
                self.holders[holder] = monotonic() if is_idle else None
                self.changed.notify()

    def release(self, holder: Session) -> None:
        with self.changed:
            self.holders.pop(holder, None)
            self.changed.notify()

    def warn(self) -> None:
        if not self.has_warned:
            self.has_warned = True
            worker_logger.warning(
                "Tasks wait for one of %d connections of Django, because others keep a setting, a lock or a cursor in "
                "theirs. The worker opens one more every %g s. Raise %s if the database allows it.",
                self.bound,
                STALL,
                SETTING,
            )
