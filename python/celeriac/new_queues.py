"""Lets several processes send the first tasks to a queue in SQLite at once.

kombu looks for a table or a queue's row and then creates it, under a lock that only threads share. The slower process
would get an error, and its task would not be sent.
"""

from __future__ import annotations

from typing import Any

from .compat import imports
from .compat.patch import wrap

#: The number of kombu's tables. Another process may be the first to create each.
TABLES = 2


def install() -> None:
    imports.install({"kombu.transport.sqlalchemy": change_channel})


def change_channel(module: Any) -> None:
    wrap(module.Channel, "_open", open_database)
    wrap(module.Channel, "_get_or_create", get_or_create)


def open_database(original: Any, channel: Any) -> Any:
    from sqlalchemy.exc import OperationalError

    for _ in range(TABLES):
        try:
            return original(channel)
        except OperationalError as error:
            if "already exists" not in str(error.orig):  # SQLite has no error code for this
                raise
    return original(channel)


def get_or_create(original: Any, channel: Any, queue: str) -> Any:
    from sqlalchemy.exc import IntegrityError

    try:
        return original(channel, queue)
    except IntegrityError:
        channel.session.rollback()
        return original(channel, queue)
