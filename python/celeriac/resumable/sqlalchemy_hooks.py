"""Listens to SQLAlchemy's writes, commits and rollbacks, so that no checkpoint gets ahead of an open transaction.

It reports to `uncommitted.py`, and to the run's `Transactions`. An *owner* is a session or a connection. Its *work*,
the changes in its current transaction, is kept in its attribute `celeriac_work`. `on_change` begins the work, and
`on_statement` does so if the SQL writes. `end_work` closes the work, and returns `None` if none was open.

`getattr(owner, name, bool)()` calls a method that not every version has, and is false without it.
"""

from __future__ import annotations

import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Any, Protocol

from .orm_hooks import WRITES_ROWS, on_change, on_statement
from .uncommitted import end_work, last_work


class Follower(Protocol):
    """What the listeners need of a run's `Transactions`."""

    #: The owners that the task uses in a transaction, and whether each has written.
    owners: dict[Any, bool]
    #: Whether it is a direct or eager call. Transactions that began before it are then its caller's, and are ignored.
    has_caller: bool


CURRENT: ContextVar[Follower | None] = ContextVar("transactions", default=None)
#: The sessions that have begun a transaction in this thread, also before the task.
SESSIONS: ContextVar[tuple[weakref.ref[Any], ...]] = ContextVar("sessions", default=())
#: Bounds the cost of a new session for an app that has very many.
MAX_SESSIONS = 16


class DuringRuns:
    """Replaces `Engine._has_events`, which slows every query while it is true. This one is true only within a run."""

    def __get__(self, engine: Any, owner: Any = None) -> bool:
        return CURRENT.get() is not None


def open_sessions() -> list[Any]:
    sessions = dict.fromkeys(reference() for reference in SESSIONS.get())
    return [one for one in sessions if one is not None and getattr(one, "in_transaction", bool)()]


@contextmanager
def following_loads(sessions: list[Any]) -> Iterator[None]:
    """Notices when the task loads rows in sessions older than the run. A global listener would slow every task."""
    if not sessions:
        yield
        return
    from sqlalchemy import event

    def loaded(session: Any, *_: Any) -> None:
        on_use(session)

    for session in sessions:
        event.listen(session, "loaded_as_persistent", loaded)
    try:
        yield
    finally:
        for session in sessions:
            event.remove(session, "loaded_as_persistent", loaded)


@cache
def install() -> None:
    from sqlalchemy.engine import Engine
    from sqlalchemy.event import listen
    from sqlalchemy.orm import Session

    has_other_listeners = getattr(Engine, "_has_events", True)
    listen(Engine, "begin", on_begin)
    listen(Engine, "after_cursor_execute", on_execute)
    for kind in ("", "_twophase"):
        listen(Engine, "commit" + kind, on_commit)
        listen(Engine, "rollback" + kind, on_rollback)
    listen(Engine, "handle_error", on_error)
    if not has_other_listeners:  # a listener that the app adds later sets it to `True` again
        Engine._has_events = DuringRuns()
    listen(Session, "after_transaction_create", on_session_begin)
    listen(Session, "after_attach", on_attach)
    listen(Session, "after_commit", on_session_commit)
    listen(Session, "after_transaction_end", on_session_end)


def on_begin(owner: Any) -> None:
    if (current := CURRENT.get()) is not None:
        current.owners.setdefault(owner, False)


def on_end(owner: Any) -> None:
    if (current := CURRENT.get()) is not None:
        current.owners.pop(owner, None)


def on_use(session: Any) -> None:
    if (current := CURRENT.get()) is not None and not current.has_caller:
        current.owners.setdefault(session, False)


def on_execute(connection: Any, cursor: Any, statement: str, *_: Any) -> None:
    is_autocommit = bool(getattr(connection, "_is_autocommit_isolation", bool)())
    if not is_autocommit:
        on_statement(connection, statement)
    current = CURRENT.get()
    is_followed = current is not None and (not current.has_caller or connection in current.owners)
    if current is not None and is_followed and WRITES_ROWS.match(statement):
        current.owners[connection] = not is_autocommit


def on_commit(connection: Any, *_: Any) -> None:
    if not end_work(connection, is_committed=True):
        connection.celeriac_work = None  # so `on_error` cannot mark an earlier transaction as failed
    on_end(connection)


def on_rollback(connection: Any, *_: Any) -> None:
    end_work(connection, is_committed=False)
    on_end(connection)


def on_error(context: Any) -> None:
    """Takes a commit back if it has failed (an error without a statement). The event `commit` comes before it."""
    if context.statement is None and (work := last_work(context.connection)):
        work.is_committed = False


def on_session_begin(session: Any, transaction: Any) -> None:
    """Notes the session in `SESSIONS`. This and the next three listeners run for all tasks, so they must be cheap."""
    is_outermost = transaction.parent is None
    if is_outermost:
        known = SESSIONS.get()
        if len(known) > MAX_SESSIONS:
            known = tuple(map(weakref.ref, open_sessions()))[:MAX_SESSIONS]
        SESSIONS.set((weakref.ref(session), *known))
    if CURRENT.get() is not None:
        if is_outermost:
            on_change(session)
        on_begin(session)


def on_attach(session: Any, _: Any) -> None:
    if CURRENT.get() is not None:
        on_change(session)
        on_use(session)


def on_session_commit(session: Any) -> None:
    if hasattr(session, "celeriac_work") and not getattr(session, "in_nested_transaction", bool)():
        end_work(session, is_committed=True)


def on_session_end(session: Any, transaction: Any) -> None:
    if (CURRENT.get() is not None or hasattr(session, "celeriac_work")) and transaction.parent is None:
        end_work(session, is_committed=False)
        on_end(session)
