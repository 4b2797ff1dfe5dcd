"""Tells `uncommitted` of the writes, commits and rollbacks of Django and SQLAlchemy, in every thread."""

from __future__ import annotations

import re
import sys
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from functools import cache, wraps
from typing import Any

from .uncommitted import CURRENT, end_work, last_work


def statements(beginning: str) -> re.Pattern[str]:
    comments = r"(?:\s|--[^\n]*\n|/\*(?:[^*]|\*(?!/))*\*/)*"
    return re.compile(comments + beginning, re.IGNORECASE | re.DOTALL)


WRITES_ROWS = statements(r"(insert|update|delete|merge|replace|call|with\b.*(\binto|\bset|\bdelete\s+from))\b")
WRITES_TABLES = statements(r"(create(?!\s+temp)|alter|drop|truncate|refresh|do|copy\s+[^(\s].*\bfrom)\b")
SAVEPOINT = statements(r"(savepoint|release|rollback\s+to)\s+(?:savepoint\s+)?(\S+)")
END = statements(r"(commit|rollback)\b")

#: The sessions that have begun a transaction in this thread, also before the task.
SESSIONS: ContextVar[tuple[weakref.ref[Any], ...]] = ContextVar("sessions", default=())
#: Bounds the cost of a new session for an app that has very many.
MAX_SESSIONS = 16


def install() -> None:
    if "django.db" in sys.modules:
        hook_django()
    if "sqlalchemy" in sys.modules:
        hook_sqlalchemy()


def open_sessions() -> list[Any]:
    sessions = (reference() for reference in SESSIONS.get())
    return [one for one in sessions if one is not None and getattr(one, "in_transaction", bool)()]


def is_autocommit(connection: Any) -> bool:
    return bool(getattr(connection, "_is_autocommit_isolation", bool)())


def on_change(owner: Any) -> None:
    if uncommitted := CURRENT.get():
        uncommitted.add(owner)


def on_statement(owner: Any, sql: Any) -> None:
    """A statement has run in a transaction."""
    work = last_work(owner)
    if not (CURRENT.get() or (work and work.is_open)):
        return
    if hasattr(sql, "as_string"):  # composed with psycopg
        sql = sql.as_string(getattr(owner.connection, "dbapi_connection", owner.connection))
    sql = sql.decode(errors="replace") if isinstance(sql, bytes) else str(sql)
    if WRITES_ROWS.match(sql) or WRITES_TABLES.match(sql):
        on_change(owner)
    elif match := SAVEPOINT.match(sql):
        on_savepoint(owner, match[1].lower(), match[2])
    elif match := END.match(sql):
        end_work(owner, is_committed=match[1].lower() == "commit")


def on_savepoint(owner: Any, verb: str, name: str) -> None:
    work = last_work(owner)
    if not work or work.later_savepoints is None:
        return
    if verb == "savepoint":
        work.later_savepoints.add(name)
    elif verb == "release":
        work.later_savepoints.discard(name)
    elif name not in work.later_savepoints:
        end_work(owner, is_committed=False)


@cache
def hook_django() -> None:
    """Django has no signals for this, and an `execute_wrapper` would miss the connections of other threads."""
    from django.db.backends.base.base import BaseDatabaseWrapper as Connection
    from django.db.backends.utils import CursorWrapper

    def executed(cursor: Any, sql: Any = "", *_: Any, **__: Any) -> None:
        if not cursor.db.autocommit:
            on_statement(cursor.db, sql)

    def deferred(connection: Any, *_: Any, **__: Any) -> None:
        if connection.in_atomic_block:
            on_change(connection)

    def committed(connection: Any) -> None:
        work = end_work(connection, is_committed=True)
        if work and work.after_commit:
            work.after_commit()

    def switched(connection: Any, *_: Any, **__: Any) -> None:
        if connection.autocommit:  # SQLite and MySQL commit at this, and PostgreSQL refuses it in a transaction
            committed(connection)

    def discarded(connection: Any, *_: Any, **__: Any) -> None:
        end_work(connection, is_committed=False)

    call_after(CursorWrapper, "execute", executed)
    call_after(CursorWrapper, "executemany", executed)
    call_after(CursorWrapper, "callproc", lambda cursor, *_, **__: executed(cursor, "call"))
    call_after(Connection, "on_commit", deferred)
    call_after(Connection, "commit", committed)
    call_after(Connection, "set_autocommit", switched)
    call_after(Connection, "rollback", discarded)
    call_after(Connection, "close", discarded)
    # Each new connection begins with it, also after a `close` that has failed.
    call_after(Connection, "check_settings", discarded)


def call_after(cls: type, name: str, listener: Callable[..., None]) -> None:
    method = getattr(cls, name)

    @wraps(method)
    def followed(*args: Any, **kwargs: Any) -> Any:
        value = method(*args, **kwargs)
        listener(*args, **kwargs)
        return value

    setattr(cls, name, followed)


@cache
def hook_sqlalchemy() -> None:
    from sqlalchemy.engine import Engine
    from sqlalchemy.event import listen
    from sqlalchemy.orm import Session

    def executed(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
        if not is_autocommit(connection):
            on_statement(connection, statement)

    def committing(connection: Any, *_: Any) -> None:
        if not end_work(connection, is_committed=True):
            connection.celeriac_work = None

    def failed(context: Any) -> None:
        """The event `commit` comes before the commit, which may still fail."""
        if context.statement is None and (work := last_work(context.connection)):
            work.is_committed = False

    def session_begun(session: Any, transaction: Any) -> None:
        if transaction.parent is None:
            others = [one for one in open_sessions() if one is not session]
            SESSIONS.set(tuple(map(weakref.ref, [session, *others][:MAX_SESSIONS])))
            on_change(session)

    def session_committed(session: Any) -> None:
        if not getattr(session, "in_nested_transaction", bool)():
            end_work(session, is_committed=True)

    def session_ended(session: Any, transaction: Any) -> None:
        if transaction.parent is None:
            end_work(session, is_committed=False)

    listen(Engine, "after_cursor_execute", executed)
    for kind in ("", "_twophase"):
        listen(Engine, "commit" + kind, committing)
        listen(Engine, "rollback" + kind, lambda connection, *_: end_work(connection, is_committed=False))
    listen(Engine, "handle_error", failed)
    listen(Session, "after_transaction_create", session_begun)
    listen(Session, "after_attach", lambda session, _: on_change(session))
    listen(Session, "after_commit", session_committed)
    listen(Session, "after_transaction_end", session_ended)
