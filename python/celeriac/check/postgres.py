"""Logs in to a PostgreSQL broker as the app's tasks do. They use libpq, which has its own defaults for TLS."""

from __future__ import annotations

import sys
from contextlib import closing
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ..postgres.link import Link


def postgres_login(app: Any, timeout: float) -> None:
    connect(app, timeout).close()


def shares_database(app: Any, timeout: float) -> bool | None:
    """Whether Django's database `default` is the broker's, if `celeriac_send_in_transaction` needs that."""
    from ..postgres.transactions.destination import IDENTITY
    from ..postgres.transactions.setting import applies, has_django_tasks

    if not (applies(app) and has_django_tasks(app)):
        return None
    connection = sys.modules["django.db"].connection
    if connection.vendor != "postgresql":
        return False
    with closing(connect(app, timeout)) as link, closing(connection), connection.cursor() as cursor:
        cursor.execute(f"SELECT {IDENTITY}")
        return tuple(cursor.fetchone()) == link.call(f"SELECT {IDENTITY}")


def connect(app: Any, timeout: float) -> Link:
    """kombu's own `connect` would install the schema."""
    from ..postgres.primary import find

    address = app.connection_for_write().transport.address
    address.check()
    address.default_timeout = timeout
    return find(address, has_logged_in=False)
