"""Finds a transaction that the task itself holds open at a checkpoint, which is an error in every kind of call.

A checkpoint would outlast its rollback, and the next run would skip the work. On a worker, `uncommitted` prevents that
for all other transactions: a step or an item *covers* the writes before it, and its checkpoint waits for their commit.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

from . import orm_hooks, sqlalchemy_hooks
from .sqlalchemy_hooks import CURRENT
from .uncommitted import Uncommitted, has_unflushed, is_session, noted_by


class Transactions:
    def __init__(self) -> None:
        #: SQLAlchemy's sessions and connections that the task uses in a transaction, and whether it has written.
        self.owners: dict[Any, bool] = {}
        self.outer_depth = django_depth()
        #: Whether it is a direct or eager call. Older transactions are then its caller's, such as a test's.
        self.has_caller = True
        self.outer_sessions: list[Any] = []
        self.uncommitted = Uncommitted()

    def include_outer(self) -> None:
        """Follows older transactions too. On a worker, they are those of a signal, a hook or an earlier task."""
        self.has_caller, self.outer_sessions = False, sqlalchemy_hooks.open_sessions()
        for session in self.outer_sessions:
            if not has_unflushed(session):  # else the task's changes could not be told from these
                self.uncommitted.add(session)

    @contextmanager
    def followed(self) -> Iterator[None]:
        self.listen()
        token = CURRENT.set(self)  # the hooks of SQLAlchemy then fill `owners`
        try:
            # A direct call notes no writes of its own: they count for the task that makes the call.
            noting = nullcontext() if self.has_caller else noted_by(self.uncommitted)
            # `following_loads` notices when the task uses an older session to load rows.
            with noting, sqlalchemy_hooks.following_loads(self.outer_sessions):
                yield
        finally:
            CURRENT.reset(token)

    def listen(self) -> None:
        install_hooks(with_django=not self.has_caller)

    def has_open(self, is_alone: bool) -> bool:
        """Whether a checkpoint here is an error. Unless `is_alone`, a session's changes may be a concurrent step's."""
        self.listen()  # the task may have imported a library
        if (is_alone and self.has_changes()) or self.is_in_own_atomic():
            return True
        if not self.has_caller:
            # A lone checkpoint covers all writes, and `has_changes` has just shown that `owners` have none to flush.
            self.uncommitted.cover(is_alone, unchanged=self.owners if is_alone else ())
        return False

    def finish_item(self) -> bool:
        """Ends a loop's item. Returns true if a transaction is in use, so that the caller must ask `has_open`."""
        if self.owners:
            return True
        if self.uncommitted.uncovered:  # writes that no step or item has covered yet
            self.uncommitted.cover(is_alone=True)
        return False

    def has_changes(self) -> bool:
        """Every query begins a transaction, so only changes count. A session holds some until it is flushed."""
        owners = list(self.owners.items())
        return any(has_unflushed(owner) if is_session(owner) else has_written for owner, has_written in owners)

    def is_in_own_atomic(self) -> bool:
        return django_depth() > self.outer_depth


def install_hooks(with_django: bool = True) -> None:
    if "sqlalchemy" in sys.modules:
        sqlalchemy_hooks.install()
    if with_django and "django.db" in sys.modules:
        orm_hooks.hook_django()


def django_connections() -> list[Any]:
    db = sys.modules.get("django.db")
    is_used = db and sys.modules["django.conf"].settings.configured
    return [one for one in db.connections.all() if one.connection] if db and is_used else []


def django_depth() -> int:
    """The number of transactions and savepoints that code has opened in this thread, and not the setting AUTOCOMMIT."""
    connections = (one for one in django_connections() if not one.autocommit)
    # The outermost `atomic` turns autocommit off, so it counts 1 if the setting has it on. Inner ones are savepoints.
    return sum(bool(one.settings_dict["AUTOCOMMIT"]) + len(one.savepoint_ids) for one in connections)
