"""Fetches changing credentials for the messenger: from Redis's `credential_provider`, or RabbitMQ's password function.

The report has the `provider_name` of each, and the messenger passes that name to `ask_provider` when it logs in.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import parse_qsl

from kombu import Connection
from kombu.utils.imports import symbol_by_name

from .own_transport import added_provider

#: kombu's `reauth_check_interval`, in seconds.
REAUTH_INTERVAL = 10

#: By name: the provider, or its path until it is first asked; and the time between two renewals.
providers: dict[str, tuple[Any, float]] = {}
password_functions: dict[str, Callable[[], str]] = {}
creating = threading.Lock()


def provider_name(conn: Connection) -> str | None:
    """Remembers the provider of a connection, if it has one (`_connparams` in `kombu/transport/redis.py`)."""
    if conn.transport.driver_type == "amqp" and callable(conn.password):
        # Since kombu 5.7 (`establish_connection` in `kombu/transport/pyamqp.py`).
        name = f"password@{id(conn.password):x}"
        password_functions[name] = conn.password
        return name
    if conn.transport.driver_type != "redis":
        return None
    of_socket = dict(parse_qsl(str(conn.hostname).partition("?")[2]))
    of_tls = conn.ssl if isinstance(conn.ssl, Mapping) else {}
    provider = (
        of_socket.get("credential_provider")
        or of_tls.get("credential_provider")
        or getattr(conn, "credential_provider", None)  # since kombu 5.6.1
        or added_provider(conn)  # by the app's subclass or patch of kombu's channel
    )
    if not provider:
        return None
    name = provider if isinstance(provider, str) else f"{type(provider).__name__}@{id(provider):x}"
    interval = conn.transport_options.get("reauth_check_interval") or REAUTH_INTERVAL
    providers.setdefault(name, (provider, float(interval)))
    return name


def ask_provider(name: str) -> dict[str, Any]:
    """The current `user` and `password`, and in `renew_after` the seconds after which an open connection asks again.

    As in redis-py, only a streaming provider renews open connections. This may block, and may raise.
    """
    if name in password_functions:
        return {"password": password_functions[name]()}

    from redis import credentials

    with creating:
        provider, interval = providers[name]
        if isinstance(provider, str):
            provider = symbol_by_name(provider)()
            providers[name] = provider, interval
    if not isinstance(provider, credentials.CredentialProvider):
        raise TypeError(f"{name} is not a redis.CredentialProvider")
    *user, password = (part.decode() if isinstance(part, bytes) else part for part in provider.get_credentials())
    is_streaming = isinstance(provider, getattr(credentials, "StreamingCredentialProvider", ()))
    return {"user": user[0] if user else None, "password": password, "renew_after": interval if is_streaming else None}
