"""Reports Django's writes, commits and rollbacks to `uncommitted.py`, and tells by its SQL what a statement does.

An *owner* is a connection or session, and its *work* is its transaction's changes. Checkpoints wait for their commit.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache, wraps
from typing import Any

from .uncommitted import CURRENT, end_work, last_work


def statements(beginning: str) -> re.Pattern[str]:
    comments = r"(?:\s|--[^\n]*\n|/\*(?:[^*]|\*(?!/))*\*/)*"
    return re.compile(comments + beginning, re.IGNORECASE | re.DOTALL)


#: The comment that begins celeriac's statement for sending tasks in a transaction. That SELECT writes rows.
SENDS = r"/\* celeriac sends tasks"
WRITES_ROWS = statements(rf"(insert|update|delete|merge|replace|call|{SENDS}|with\b.*(\binto|\bset|\bdelete\s+from))\b")
WRITES_TABLES = statements(r"(create(?!\s+temp)|alter|drop|truncate|refresh|do|copy\s+[^(\s].*\bfrom)\b")
SAVEPOINT = statements(r"(savepoint|release|rollback\s+to)\s+(?:savepoint\s+)?(\S+)")
END = statements(r"(commit|rollback)\b")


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
    """`later_savepoints` has those set since a step counted the work as done. A rollback to another loses that work."""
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
    # Django calls `check_settings` for each new connection, so this catches a transaction whose `close` has failed.
    call_after(Connection, "check_settings", discarded)


def call_after(cls: type, name: str, listener: Callable[..., None]) -> None:
    method = getattr(cls, name)

    @wraps(method)
    def followed(*args: Any, **kwargs: Any) -> Any:
        value = method(*args, **kwargs)
        listener(*args, **kwargs)
        return value

    setattr(cls, name, followed)
