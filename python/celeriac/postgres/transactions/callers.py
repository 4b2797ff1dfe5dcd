"""One interface to the connection of a caller of `send_in`. It imports no library that the app has not imported."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

from ...compat.imports import is_a
from . import in_tests
from .error import TransactionError


class Caller:
    def __init__(self, connection: Any) -> None:
        self.connection = connection

    def vendor(self) -> str:
        return "postgresql"

    def is_in_transaction(self) -> bool:
        """Whether the next statement waits for a commit."""
        raise NotImplementedError

    def fetch(self, sql: str, *values: str) -> Any:
        """The first row of a statement, in which each `%s` stands for a value."""
        raise NotImplementedError

    def after_commit(self, action: Callable[[], Any]) -> None:
        """Runs the action after the commit, for tests that imitate the send. psycopg has no hook, so it runs now."""
        action()

    def require_postgres(self) -> None:
        if self.vendor() != "postgresql":
            raise TransactionError(f"A transaction of {self.vendor()} cannot send to a broker in PostgreSQL")

    def require_transaction(self) -> None:
        if not self.is_in_transaction():
            raise TransactionError("The connection is in autocommit mode, and has no transaction in which to send")


class Django(Caller):
    def vendor(self) -> str:
        return str(self.connection.vendor)

    def is_in_transaction(self) -> bool:
        return bool(self.connection.in_atomic_block or not self.connection.get_autocommit())

    def fetch(self, sql: str, *values: str) -> Any:
        with self.connection.cursor() as cursor:
            cursor.execute(sql, values)
            return cursor.fetchone()

    def after_commit(self, action: Callable[[], Any]) -> None:
        self.connection.on_commit(action)


class Alchemy(Caller):
    def __init__(self, connection: Any, session: Any = None) -> None:
        self.connection, self.session = connection, session

    def vendor(self) -> str:
        return str(self.connection.dialect.name)

    def is_in_transaction(self) -> bool:
        # SQLAlchemy 2 begins a transaction by itself. `is True`, because SQLite's default for `autocommit` is -1.
        begins = not sys.modules["sqlalchemy"].__version__.startswith("1.")
        is_autocommit = getattr(self.connection.connection.dbapi_connection, "autocommit", False) is True
        return bool(begins or self.connection.in_transaction()) and not is_autocommit

    def fetch(self, sql: str, *values: str) -> Any:
        from sqlalchemy import text

        named = {f"value{number}": value for number, value in enumerate(values)}
        return self.connection.execute(text(sql % tuple(f":{name}" for name in named)), named).one()

    def after_commit(self, action: Callable[[], Any]) -> None:
        # `pending` runs its actions at the commit of that connection or session.
        pending = in_tests.of_connection(self.connection) if self.session is None else in_tests.of_session(self.session)
        pending.add(action)


class Psycopg(Caller):
    def is_in_transaction(self) -> bool:
        return not self.connection.autocommit or self.connection.info.transaction_status.name != "IDLE"

    def fetch(self, sql: str, *values: str) -> Any:
        """It uses a plain cursor, whatever the app's factories, and prepares nothing, because of poolers."""
        from psycopg import Cursor, rows

        with Cursor(self.connection, row_factory=rows.tuple_row) as cursor:
            return cursor.execute(sql, values, prepare=False).fetchone()


class Psycopg2(Caller):
    def is_in_transaction(self) -> bool:
        return not self.connection.autocommit or bool(self.connection.get_transaction_status())  # 0 is idle

    def fetch(self, sql: str, *values: str) -> Any:
        from psycopg2.extensions import cursor as plain_cursor

        with self.connection.cursor(cursor_factory=plain_cursor) as cursor:
            cursor.execute(sql, values)
            return cursor.fetchone()


def caller_of(given: Any) -> Caller:
    if is_a(given, "django.db.backends.base.base.BaseDatabaseWrapper", "django.utils.connection.ConnectionProxy"):
        return Django(given)
    if is_a(given, "sqlalchemy.orm.scoped_session"):
        given = given()
    if is_a(given, "sqlalchemy.orm.Session"):
        return Alchemy(given.connection(), given)
    if is_a(given, "sqlalchemy.engine.Connection"):
        return Alchemy(given)
    if is_a(given, "psycopg.Connection"):
        return Psycopg(given)
    if is_a(given, "psycopg2.extensions.connection"):
        return Psycopg2(given)
    raise TypeError(
        f"send_in() takes a connection of Django or psycopg, or a session or connection of SQLAlchemy, and not "
        f"{type(given).__name__}; celeriac.aio.send_in() takes the asynchronous ones"
    )
