"""Finds work that a task has not committed. A checkpoint would outlast its rollback, and the next run would skip it."""

from __future__ import annotations

import re
import sys
from contextvars import ContextVar
from functools import cache
from typing import Any


class Transactions(dict[Any, bool]):
    """SQLAlchemy's sessions and connections that the task uses in a transaction, and whether it has written."""

    #: Whether those that began before the task are its caller's, such as a test's, and not left by an earlier task.
    has_caller = True


OPEN: ContextVar[Transactions] = ContextVar("open")
COMMENTS = r"(\s|--[^\n]*\n|/\*([^*]|\*(?!/))*\*/)*"
WRITES = re.compile(
    COMMENTS + r"(insert|update|delete|merge|replace|call|with\b.*(\binto|\bset|\bdelete\s+from))\b", re.I | re.DOTALL
)


def django_connections() -> list[Any]:
    db = sys.modules.get("django.db")
    is_used = db and sys.modules["django.conf"].settings.configured
    return [one for one in db.connections.all() if one.connection] if db and is_used else []


def django_depth() -> int:
    """The number of open transactions and savepoints in this thread."""
    return sum(1 + len(one.savepoint_ids) for one in django_connections() if not one.autocommit)


def have_changes(owners: dict[Any, bool]) -> bool:
    """Every query begins a transaction, so only changes count. A session holds some until it is flushed."""
    return any(
        has_written or hasattr(one, "dirty") and (one.new or one.dirty or one.deleted)
        for one, has_written in list(owners.items())
    )


def follow_sqlalchemy() -> None:
    if "sqlalchemy" in sys.modules:
        listen_to_sqlalchemy()


@cache
def listen_to_sqlalchemy() -> None:
    from sqlalchemy import engine, event, orm

    def begun(owner: Any, transaction: Any = None) -> None:
        if (owners := OPEN.get(None)) is not None:
            owners.setdefault(owner, False)

    def used(session: Any, *_: Any) -> None:
        if (owners := OPEN.get(None)) is not None and not owners.has_caller:
            begun(session)

    def executed(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        owners = OPEN.get(None)
        if owners is not None and (connection in owners or not owners.has_caller) and WRITES.match(statement):
            owners[connection] = not getattr(connection, "_is_autocommit_isolation", bool)()

    def ended(owner: Any, transaction: Any = None) -> None:
        if (owners := OPEN.get(None)) and (transaction is None or transaction.parent is None):
            owners.pop(owner, None)

    for name, listener in dict(begin=begun, after_cursor_execute=executed, commit=ended, rollback=ended).items():
        event.listen(engine.Engine, name, listener)
    event.listen(orm.Session, "after_transaction_create", begun)
    event.listen(orm.Session, "after_transaction_end", ended)
    event.listen(orm.Session, "after_attach", used)
    event.listen(orm.Session, "loaded_as_persistent", used)
