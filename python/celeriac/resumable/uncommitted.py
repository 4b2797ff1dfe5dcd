"""Holds checkpoints back until the writes that they cover are committed, whoever has opened the transaction.

The end of a step or an item *covers* the writes before it: the stored checkpoints, the *record*, count them as done.
If one is rolled back, the record is ahead of the database for good. `orm_hooks` reports what happens on each *owner*:
a connection, or a session of SQLAlchemy.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

CURRENT: ContextVar[Uncommitted | None] = ContextVar("uncommitted", default=None)
#: Tells concurrent steps apart. Their threads and subtasks inherit it.
STEP: ContextVar[object] = ContextVar("step", default=None)


class Work:
    """The changes in one transaction."""

    def __init__(self, owner: Any) -> None:
        self.owner = weakref.ref(owner)
        self.is_open = True
        self.is_committed = False
        #: `None` until it is covered. Then the savepoints set since: a rollback to these loses no covered write.
        self.later_savepoints: set[str] | None = None
        self.after_commit: Callable[[], None] | None = None


class Uncommitted:
    """The work of one run."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        #: The work that may have writes to cover, each with the `STEP` markers of the steps that have added to it.
        self.uncovered: dict[Work, set[object]] = {}
        self.covered: set[Work] = set()

    def add(self, owner: Any) -> None:
        with self.lock:
            work = begin_work(owner)
            if work not in self.uncovered:
                self.uncovered = {one: steps for one, steps in self.uncovered.items() if one.is_open}
            self.uncovered.setdefault(work, set()).add(STEP.get())

    def cover(self, is_alone: bool, unchanged: Container[Any] = ()) -> None:
        """Covers this step's writes, or all if no other step runs (`is_alone`). `unchanged` has flushed sessions."""
        own_step = STEP.get()
        STEP.set(object())  # later writes belong to the next step
        if not self.uncovered:
            return
        with self.lock:
            for work, steps in list(self.uncovered.items()):
                if not work.is_open:
                    del self.uncovered[work]
                # `steps` is empty after a step that ran alone, so the next step to end covers the work again.
                elif is_alone or not steps or own_step in steps:
                    self.cover_work(work, unchanged)
                if is_alone:
                    steps.clear()

    def cover_work(self, work: Work, unchanged: Container[Any]) -> None:
        owner: Any = work.owner()
        if owner is None:  # nobody can commit it
            del self.uncovered[work]
        elif not is_session(owner):  # a connection has made its writes; a session counts for unflushed ones
            self.wait_for(work)
        elif owner not in unchanged and has_unflushed(owner):
            self.wait_for(work)
            if hasattr(owner.bind, "in_transaction"):  # the session's commit need not be that of its connection
                self.wait_for(begin_work(owner.bind))

    def wait_for(self, work: Work) -> None:
        work.later_savepoints = set()
        self.covered = {one for one in self.covered if not one.is_committed}
        if all(one.is_open for one in self.covered):  # else one was rolled back, which holds back for good
            self.covered = self.covered | {work}

    def holds_back(self) -> bool:
        return not all(work.is_committed for work in self.covered)

    def after_commit(self, action: Callable[[], None]) -> None:
        """Calls it when a commit of Django ends the hold. It replaces an earlier action."""

        def act_if_last() -> None:
            if not self.holds_back():
                action()

        for work in self.covered:
            if work.is_open:
                work.after_commit = act_if_last


@contextmanager
def noted_by(uncommitted: Uncommitted | None) -> Iterator[None]:
    token = CURRENT.set(uncommitted)
    try:
        yield
    finally:
        CURRENT.reset(token)


def last_work(owner: Any) -> Work | None:
    """The owner keeps it, because a transaction may end outside of the task."""
    return getattr(owner, "celeriac_work", None)


def begin_work(owner: Any) -> Work:
    work = last_work(owner)
    if not work or not work.is_open:
        owner.celeriac_work = work = Work(owner)
        if hasattr(owner, "_has_events"):  # SQLAlchemy must report this connection's commit even after the run
            owner._has_events = True
    return work


def end_work(owner: Any, is_committed: bool) -> Work | None:
    work = last_work(owner)
    if not work or not work.is_open:
        return None
    work.is_committed = is_committed
    work.is_open = False
    return work


def is_session(owner: Any) -> bool:
    return hasattr(type(owner), "dirty")


def has_unflushed(session: Any) -> bool:
    return bool(session.new or session.dirty or session.deleted)
