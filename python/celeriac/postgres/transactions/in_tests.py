"""Imitates a send in a transaction for tests whose broker is not their database: it sends after the commit."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from ...compat.brokers import described

Action = Callable[[], Any]

#: The actions that wait for the commit of each session or connection of SQLAlchemy.
pendings: WeakKeyDictionary[Any, Pending] = WeakKeyDictionary()


class Followed(str):
    """Marks a broker URL that `django_tests.py` has redirected, to Django's test database or to `memory://`."""

    __slots__ = ()


def is_of_django() -> bool:
    """Whether Django's tests are running. Its test runner and pytest-django set this state."""
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


def is_test(app: Any, connection: Any = None) -> bool:
    """Whether a test sends after the commit: its broker is not its database, or a `TestCase` never commits."""
    if is_of_django():
        never_commits = any(getattr(each, "_from_testcase", False) for each in getattr(connection, "atomic_blocks", ()))
        if type(app.conf.broker_write_url) is not Followed or never_commits:
            return True
    return bool(app.conf.task_always_eager or described(app.pool.connection).is_in_memory)


def frozen(signature: Any, options: dict[str, Any]) -> tuple[Any, Any]:
    """A copy of the signature with fixed task ids, and its `AsyncResult`, which the caller gets before the send."""
    signature = signature.clone()
    if options.get("task_id"):
        signature.set(task_id=options["task_id"])
    return signature, signature.freeze(options.get("task_id"))


class Pending:
    """The actions that wait for a commit, with a list for each savepoint that has begun since the first."""

    def __init__(self) -> None:
        self.levels: list[list[Action]] = [[]]
        self.has_committed = False

    def add(self, action: Action) -> None:
        self.levels[-1].append(action)

    def begin_savepoint(self) -> None:
        self.levels.append([])

    def end_savepoint(self, is_kept: bool) -> None:
        actions = self.levels.pop()
        self.levels = self.levels or [[]]
        self.levels[-1] += actions if is_kept else []

    def end(self, is_kept: bool) -> None:
        levels, self.levels = self.levels, [[]]
        for action in [action for level in levels for action in level if is_kept]:
            action()


def of_session(session: Any) -> Pending:
    from sqlalchemy.event import listen

    if session in pendings:
        return pendings[session]
    pending = pendings[session] = Pending()

    def on_begin(_: Any, transaction: Any) -> None:
        if transaction.nested:
            pending.begin_savepoint()

    def on_commit(_: Any) -> None:
        pending.has_committed = True

    # The actions run here and not in `on_commit`, where an eager task could not yet use the session.
    def on_end(_: Any, transaction: Any) -> None:
        is_kept, pending.has_committed = pending.has_committed, False
        if transaction.nested:
            pending.end_savepoint(is_kept)
        elif transaction.parent is None:
            pending.end(is_kept)

    listen(session, "after_transaction_create", on_begin)
    listen(session, "after_commit", on_commit)
    listen(session, "after_transaction_end", on_end)
    return pending


def of_connection(connection: Any) -> Pending:
    from sqlalchemy.event import listen

    if not connection.in_transaction():
        connection.begin()
    if connection in pendings:
        return pendings[connection]
    pending = pendings[connection] = Pending()

    # SQLAlchemy calls this before it commits. The tasks must see the transaction's data, so this commits first.
    def on_commit(connection: Any) -> None:
        if any(pending.levels):
            connection.connection.commit()
        pending.end(is_kept=True)

    listen(connection, "savepoint", lambda *_: pending.begin_savepoint())
    listen(connection, "release_savepoint", lambda *_: pending.end_savepoint(is_kept=True))
    listen(connection, "rollback_savepoint", lambda *_: pending.end_savepoint(is_kept=False))
    listen(connection, "rollback", lambda *_: pending.end(is_kept=False))
    listen(connection, "commit", on_commit)
    return pending
