"""Logs in to a PostgreSQL broker as the app's tasks do. They use libpq, which has its own defaults for TLS."""

from __future__ import annotations

from typing import Any


def postgres_login(app: Any, timeout: float) -> None:
    """kombu's own `connect` would install the schema."""
    from ..postgres.primary import find

    address = app.connection_for_write().transport.address
    address.check()
    address.default_timeout = timeout
    find(address, has_logged_in=False).close()
