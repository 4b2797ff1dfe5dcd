"""Bounds how many tasks of a loop have connections at once. A task waits in its own thread, just before it connects."""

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
#: Tasks that keep theirs may be waiting for one that has none. So after this many seconds, one more may connect.
STALL = 5.0


class Slots:
    def __init__(self, bound: int) -> None:
        self.bound = bound
        #: Since when each has made no query, or `None` while it makes one.
        self.holders: dict[Session, float | None] = {}
        self.changed = threading.Condition()
        #: Only one of the waiting tasks watches the others.
        self.turn = threading.Lock()
        self.has_warned = False

    def acquire(self, holder: Session) -> None:
        if holder in self.holders:
            return
        with self.turn_of(holder), self.changed:
            since = monotonic()
            has_one_thread = self.bound == 1  # in which a wait would hold up the task that is waited for
            while len(self.holders) >= self.bound:
                holder.raise_if_interrupted()
                idle = {other: time for other, time in self.holders.items() if time is not None}
                other = min((each for each in idle if each.may_reconnect()), key=idle.__getitem__, default=None)
                if other is not None and (has_one_thread or monotonic() - idle[other] >= GRACE):
                    del self.holders[other]
                    other.close_opened()
                    break
                if has_one_thread:
                    break
                if other is None and idle and monotonic() - since >= STALL:
                    self.warn()
                    break
                self.changed.wait(STALL / 10 if other is None else GRACE)
            self.holders[holder] = None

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
