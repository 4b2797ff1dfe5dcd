"""Finds work that a task has not committed. A checkpoint would outlast its rollback, and the next run would skip it."""

from __future__ import annotations

import sys
from contextvars import ContextVar
from functools import cache
from typing import Any

#: The SQLAlchemy sessions in which the task has begun a transaction, and whether each has written in it.
SESSIONS: ContextVar[dict[Any, bool]] = ContextVar("sessions")


def django_connections() -> list[Any]:
    db = sys.modules.get("django.db")
    is_used = db and sys.modules["django.conf"].settings.configured
    return [one for one in db.connections.all() if one.connection] if db and is_used else []


def django_depth() -> int:
    """The number of open transactions and savepoints in this thread."""
    return sum(1 + len(one.savepoint_ids) for one in django_connections() if not one.autocommit)


def have_changes(sessions: dict[Any, bool]) -> bool:
    """Every query begins a transaction, so only changes count."""
    return any(has_written or one.new or one.dirty or one.deleted for one, has_written in list(sessions.items()))


@cache
def follow_sessions() -> None:
    from sqlalchemy import event, orm

    def begun(session: Any, transaction: Any) -> None:
        if transaction.parent is None:
            SESSIONS.get({})[session] = False

    def written(session: Any, *_: Any) -> None:
        if session in (sessions := SESSIONS.get({})):
            sessions[session] = True

    def executed(state: Any) -> None:
        if state.is_insert or state.is_update or state.is_delete:
            written(state.session)

    def ended(session: Any, transaction: Any) -> None:
        if transaction.parent is None:
            SESSIONS.get({}).pop(session, None)

    event.listen(orm.Session, "after_transaction_create", begun)
    event.listen(orm.Session, "after_flush", written)
    event.listen(orm.Session, "after_transaction_end", ended)
    if hasattr(orm, "ORMExecuteState"):  # SQLAlchemy 1.4
        event.listen(orm.Session, "do_orm_execute", executed)
