"""Finds a transaction that the task itself holds open at a checkpoint, which is an error in every kind of call.

A checkpoint would outlast its rollback, and the next run would skip the work. On a worker, `uncommitted` prevents that
for all other transactions.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from functools import cache
from typing import Any

from . import orm_hooks
from .uncommitted import Uncommitted, has_unflushed, is_session, noted_by

CURRENT: ContextVar[Transactions | None] = ContextVar("transactions", default=None)


class Transactions:
    def __init__(self) -> None:
        #: SQLAlchemy's sessions and connections that the task uses in a transaction, and whether it has written.
        self.owners: dict[Any, bool] = {}
        self.outer_depth = django_depth()
        #: Whether those that began before the task are its caller's, such as a test's.
        self.has_caller = True
        self.uncommitted = Uncommitted()

    def include_outer(self) -> None:
        """On a worker, an older transaction is that of a signal, a hook or an earlier task."""
        self.has_caller = False
        for session in orm_hooks.open_sessions():
            if not has_unflushed(session):  # else the task's changes could not be told from these
                self.uncommitted.add(session)

    @contextmanager
    def followed(self) -> Iterator[None]:
        self.listen()
        token = CURRENT.set(self)
        try:
            # The writes of a direct call are the work of the task that makes it.
            with nullcontext() if self.has_caller else noted_by(self.uncommitted):
                yield
        finally:
            CURRENT.reset(token)

    def listen(self) -> None:
        if "sqlalchemy" in sys.modules:
            listen_to_sqlalchemy()
        if not self.has_caller:
            orm_hooks.install()

    def has_open(self, is_alone: bool) -> bool:
        """Whether a checkpoint here is an error. Beside concurrent steps, a session may be that of another one."""
        self.listen()  # the task may have imported a library
        if (is_alone and self.has_changes()) or self.is_in_own_atomic():
            return True
        if not self.has_caller:
            self.uncommitted.cover(is_alone, unchanged=self.owners if is_alone else ())
        return False

    def finish_item(self) -> bool:
        """Returns whether the item needs `has_open` even if no checkpoint is due."""
        if self.owners:
            return True
        if self.uncommitted.uncovered:
            self.uncommitted.cover(is_alone=True)
        return False

    def has_changes(self) -> bool:
        """Every query begins a transaction, so only changes count. A session holds some until it is flushed."""
        owners = list(self.owners.items())
        return any(has_unflushed(owner) if is_session(owner) else has_written for owner, has_written in owners)

    def is_in_own_atomic(self) -> bool:
        return django_depth() > self.outer_depth


def django_connections() -> list[Any]:
    db = sys.modules.get("django.db")
    is_used = db and sys.modules["django.conf"].settings.configured
    return [one for one in db.connections.all() if one.connection] if db and is_used else []


def django_depth() -> int:
    """The number of transactions and savepoints that code has opened in this thread, and not the setting AUTOCOMMIT."""
    connections = (one for one in django_connections() if not one.autocommit)
    return sum(bool(one.settings_dict["AUTOCOMMIT"]) + len(one.savepoint_ids) for one in connections)


@cache
def listen_to_sqlalchemy() -> None:
    from sqlalchemy import engine, event, orm

    def begun(owner: Any, transaction: Any = None) -> None:
        if (current := CURRENT.get()) is not None:
            current.owners.setdefault(owner, False)

    def used(session: Any, *_: Any) -> None:
        if (current := CURRENT.get()) is not None and not current.has_caller:
            current.owners.setdefault(session, False)

    def executed(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        current = CURRENT.get()
        if current is None or (current.has_caller and connection not in current.owners):
            return
        if orm_hooks.WRITES_ROWS.match(statement):
            current.owners[connection] = not orm_hooks.is_autocommit(connection)

    def ended(owner: Any, transaction: Any = None) -> None:
        if (current := CURRENT.get()) is not None and (transaction is None or transaction.parent is None):
            current.owners.pop(owner, None)

    for name, listener in dict(begin=begun, after_cursor_execute=executed, commit=ended, rollback=ended).items():
        event.listen(engine.Engine, name, listener)
    event.listen(orm.Session, "after_transaction_create", begun)
    event.listen(orm.Session, "after_transaction_end", ended)
    event.listen(orm.Session, "after_attach", used)
    event.listen(orm.Session, "loaded_as_persistent", used)
