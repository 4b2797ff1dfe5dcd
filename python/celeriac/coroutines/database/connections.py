"""Reads and replaces the Django connections of a thread. These are Django's wrappers, each open or closed."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

#: By their aliases.
Connections = dict[str, Any]

#: The attributes that Django itself gives each class of connections.
_plain_names: dict[type, set[str]] = {}


def are_configured() -> bool:
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)


def of_thread() -> Connections:
    handler = sys.modules["django.db"].connections
    created = ((alias, getattr(handler._connections, alias, None)) for alias in handler)
    return {alias: connection for alias, connection in created if connection is not None}


def replace_all(new: Connections) -> Connections:
    """Returns those that the thread had."""
    handler, old = sys.modules["django.db"].connections, of_thread()
    for alias in old.keys() - new.keys():
        del handler[alias]
    for alias, connection in new.items():
        handler[alias] = connection
    return old


@contextmanager
def installed(connections: Connections) -> Iterator[None]:
    """The thread uses these in place of its own. Those that it creates meanwhile are added."""
    own = replace_all(connections)
    try:
        with shared(connections.values()):
            yield
    finally:
        connections.update(replace_all(own))


@contextmanager
def shared(connections: Iterable[Any]) -> Iterator[None]:  # Django otherwise refuses their use in another thread
    connections = list(connections)
    for each in connections:
        each.inc_thread_sharing()
    try:
        yield
    finally:
        for each in connections:
            each.dec_thread_sharing()


def substitute(connection: Any) -> Any:
    """A new, closed connection with the attributes that the app or its backend has added, such as a tenant."""
    new = type(connection)(connection.settings_dict, connection.alias)
    vars(new).update(added_to(connection))
    close([new])  # a backend such as django-tenants then forgets what it has set on the old connection
    return new


def added_to(connection: Any) -> dict[str, Any]:
    """The attributes that the app or its backend has added to a connection, beyond those of Django's base class."""
    if (names := _plain_names.get(type(connection))) is None:
        from django.db.backends.base.base import BaseDatabaseWrapper

        plain = object.__new__(type(connection))
        BaseDatabaseWrapper.__init__(plain, connection.settings_dict, connection.alias)
        names = _plain_names[type(connection)] = set(vars(plain))
    return {name: value for name, value in vars(connection).copy().items() if name not in names}


def state() -> dict[tuple[str, str], Any]:  # `blocks.py` compares these, to notice what a decorator has undone
    """The transactions and the added attributes of this thread's connections, by the alias and a name."""
    found: dict[tuple[str, str], Any] = {}
    for alias, each in of_thread().items() if are_configured() else ():
        if each.in_atomic_block:
            found[alias, "transaction"] = True
        found.update(((alias, name), value) for name, value in added_to(each).items())
    return found


def close(connections: Iterable[Any]) -> None:
    for each in list(connections):
        with suppress(Exception), shared([each]):  # if closing fails, Django has dropped the connection anyway
            each.close()


def cancel_queries(connections: Iterable[Any]) -> None:
    """Works from any thread. The drivers of PostgreSQL and Oracle have `cancel`, and that of SQLite `interrupt`."""
    for each in connections:
        with suppress(Exception):  # it is closed, or its driver has neither
            (getattr(each.connection, "cancel", None) or each.connection.interrupt)()


def close_broken() -> None:
    close(each for each in of_thread().values() if is_open(each) and not each.in_atomic_block and not each.is_usable())


def is_open(connection: Any) -> bool:
    return connection.connection is not None
