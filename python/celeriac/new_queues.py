"""Lets several processes send the first tasks to a queue in SQLite at once.

kombu looks for the queue's row and then inserts it, under a lock that only threads share. The slower process would
get an `IntegrityError`, and its task would not be sent.
"""

from __future__ import annotations

from typing import Any

from .compat import imports
from .compat.patch import wrap


def install() -> None:
    imports.install({"kombu.transport.sqlalchemy": change_channel})


def change_channel(module: Any) -> None:
    wrap(module.Channel, "_get_or_create", get_or_create)


def get_or_create(original: Any, channel: Any, queue: str) -> Any:
    from sqlalchemy.exc import IntegrityError

    try:
        return original(channel, queue)
    except IntegrityError:
        channel.session.rollback()
        return original(channel, queue)
