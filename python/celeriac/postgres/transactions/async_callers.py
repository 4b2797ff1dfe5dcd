"""Adapts asynchronous connections of SQLAlchemy and psycopg for `send_in`, as `callers.py` does the others."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from ...compat.imports import is_a
from .callers import Alchemy, Psycopg


class AsyncAlchemy:
    def __init__(self, connection: Any, session: Any = None) -> None:
        self.connection = connection
        #: The synchronous adapter, for the checks that need no query.
        self.plain = Alchemy(connection.sync_connection, session)

    async def fetch(self, sql: str, *values: str) -> Any:
        return await self.connection.run_sync(lambda _: self.plain.fetch(sql, *values))

    async def after_commit(self, action: Callable[[], Awaitable[Any]]) -> None:
        from sqlalchemy.util import await_only

        await self.connection.run_sync(lambda _: self.plain.after_commit(lambda: await_only(action())))


class AsyncPsycopg:
    def __init__(self, connection: Any) -> None:
        self.connection = connection
        self.plain = Psycopg(connection)

    async def fetch(self, sql: str, *values: str) -> Any:
        from psycopg import AsyncCursor, rows

        async with AsyncCursor(self.connection, row_factory=rows.tuple_row) as cursor:
            await cursor.execute(sql, values, prepare=False)
            return await cursor.fetchone()

    async def after_commit(self, action: Callable[[], Awaitable[Any]]) -> None:
        await action()  # only tests call this, and psycopg has no hook for commits


async def async_caller_of(given: Any) -> AsyncAlchemy | AsyncPsycopg:
    if is_a(given, "sqlalchemy.ext.asyncio.async_scoped_session"):
        given = given()
    if is_a(given, "sqlalchemy.ext.asyncio.AsyncSession"):
        return AsyncAlchemy(await given.connection(), given.sync_session)
    if is_a(given, "sqlalchemy.ext.asyncio.AsyncConnection"):
        await given.get_raw_connection()  # it raises unless the connection is open
        return AsyncAlchemy(given)
    if is_a(given, "psycopg.AsyncConnection"):
        return AsyncPsycopg(given)
    raise TypeError(
        f"send_in() takes an asynchronous session or connection of SQLAlchemy or psycopg, and not "
        f"{type(given).__name__}; celeriac.postgres.send_in() takes the others"
    )
