"""Tells the outage of a server from its other errors."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from contextlib import suppress
from operator import attrgetter
from typing import Any

from ..postgres.results.errors import Unreachable

#: The errors of a connection, by the names that the libraries of stores give them.
UNREACHABLE = frozenset(
    (
        "ConnectionError",
        "ConnectionFailure",
        "InterfaceError",
        "NoHostAvailable",
        "OperationalError",
        "TimeoutError",
    )
)
#: SQLite, PostgreSQL and MySQL raise `OperationalError` for these too, and libpq gives no code for a failed login.
PERMANENT = re.compile(
    "no such (table|column)|has no column|readonly database|authentication failed|no password supplied|pg_hba"
    "|does not exist|access denied|command denied|unknown (database|column)",
    re.IGNORECASE,
)
#: How a server that is no longer the primary refuses a write: Redis by redis-py's classes or by its own codes, then
#: PostgreSQL and MySQL.
REPLICA = re.compile(
    r"^(ReadOnly|MasterDown)Error|^(ResponseError|ExecAbortError): .*\b(READONLY|MASTERDOWN|UNBLOCKED) "
    r"|in a read-only transaction|running with the --(super-)?read-only option"
)
#: How a node of a Redis Cluster refuses a key. It may have been the primary, or may never have had the key.
MOVED = re.compile(r"^MovedError|^(ResponseError|ExecAbortError): .*\bMOVED ")
#: How a server says that it has no room for a write or a connection, or cannot take the write at the moment.
OVERLOADED = re.compile(
    r"maxmemory|\b(MISCONF|NOREPLICAS|BUSY) |^MessageNacked|(?i:too many (clients|connections)|connection limit)"
    r"|remaining connection slots|max number of clients|database is locked|(disk|') is full|No space left"
    r"|due to (lock|statement) timeout|Lock wait timeout|(?i:deadlock (detected|found))"
    r"|^(DiskFull|OutOfMemory|ResourceExhausted|ServiceUnavailable)|\((RequestThrottled|Throttling)"
)
#: How it refuses a login: Redis, RabbitMQ, PostgreSQL, MySQL and the clouds.
LOGIN = re.compile(
    r"^AuthenticationError|WRONGPASS|NOAUTH|Login was refused|authentication failed|no password supplied|pg_hba"
    r"|not permitted to log in|Access denied for user .*using password|^Unauthenticated|\(ExpiredToken"
)


def can_be_asked(backend: Any) -> bool:
    """Whether the backend has a store in which a worker can read results."""
    return {"DisabledBackend", "RPCBackend"}.isdisjoint(map(attrgetter("__name__"), type(backend).__mro__))


def is_unreachable(error: BaseException) -> bool:
    """Whether the error is an outage, not a lasting fault. Its cause counts too, since Celery wraps errors."""
    errors = causes(error)
    if is_from_replica(error) or is_moved(error) or any(isinstance(one, Unreachable) for one in errors):
        return True
    names = {cls.__name__ for one in errors for cls in type(one).__mro__}
    if UNREACHABLE.isdisjoint(names) or "AuthenticationError" in names:
        return False
    # SQLAlchemy's own text has the parameters, which may say anything.
    return not any(PERMANENT.search(str(getattr(one, "orig", one))) for one in errors)


def is_from_replica(error: BaseException) -> bool:
    """The server has not made the write, and a new connection may reach the primary."""
    return any(map(REPLICA.search, answers_in(error)))


def is_moved(error: BaseException) -> bool:
    """Whether a cluster node says `MOVED`. Reconnecting helps only after a failover, so attempts need a limit."""
    return any(map(MOVED.search, answers_in(error)))


def is_overloaded(error: BaseException) -> bool:
    return any(map(OVERLOADED.search, answers_in(error)))


def is_full(error: BaseException) -> bool:
    """Whether Redis is out of memory. It is the only broker that then refuses its consumers too."""
    return any("maxmemory" in answer for answer in answers_in(error))


def is_refused_for_now(error: BaseException) -> bool:
    """The refusal is not about the write, so the same one may succeed later."""
    return is_overloaded(error) or any(map(LOGIN.search, answers_in(error)))


def answers_in(error: BaseException) -> list[str]:
    """"Class: text" for the error and its cause, without the data that SQLAlchemy and redis-py's pipelines quote."""
    errors = [getattr(one, "orig", one) for one in causes(error)]
    return [f"{type(one).__name__}: {str(one).rpartition('of pipeline caused error: ')[2]}" for one in errors]


def causes(error: BaseException) -> list[BaseException]:
    """The error and its cause. If they only say that PostgreSQL has aborted a transaction, the errors before that.

    Celery 5.7 provokes that message, because it repeats a query that has failed.
    """
    errors = [one for one in (error, error.__cause__) if one is not None]
    origins = [getattr(one, "orig", one) for one in errors]
    aborted = next((one for one in origins if type(one).__name__ == "InFailedSqlTransaction"), None)
    return causes(aborted.__context__) if aborted and aborted.__context__ else errors


def is_in_transaction(backend: Any) -> bool:
    return bool(getattr(django_connection(backend), "in_atomic_block", False))


def django_connection(backend: Any) -> Any:
    """The database connection of django-celery-results, or `None` for another backend."""
    if not (hasattr(backend, "TaskModel") and "django.db" in sys.modules):
        return None
    return sys.modules["django.db"].connections[backend.TaskModel._default_manager.db]


def drop_closed_connections() -> None:
    """Django looks at its connections around tasks, but the main process keeps them for hours between two uses."""
    if db := sys.modules.get("django.db"):
        with suppress(Exception):  # Django is not configured
            for connection in db.connections.all():
                if connection.connection and not connection.in_atomic_block and not connection.is_usable():
                    connection.close()


def on_primary(backend: Any, call: Callable[[], Any]) -> Any:
    """Repeats a write that a replica has refused, on a new connection. `failover.py` replaces those to Redis."""
    try:
        return call()
    except Exception as error:
        if not (is_from_replica(error) or is_moved(error)) or is_in_transaction(backend):
            raise
    with suppress(Exception):  # the next write reports it
        if connection := django_connection(backend):
            connection.close()
        elif hasattr(backend, "ResultSession"):
            backend.ResultSession().get_bind().dispose()
    return call()


def connect(connection: Any) -> None:
    """Tries each of the broker's URLs once."""
    connection.ensure_connection(max_retries=max(len(connection.alt) - 1, 0), interval_start=0, interval_step=0)
