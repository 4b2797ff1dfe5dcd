"""Describes the broker's connection to the messenger (Rust), as kombu resolves it. `notes` collects warnings."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Callable

import kombu
from kombu import Connection
from kombu.exceptions import OperationalError

from .credentials import provider_name
from .own_transport import resolve_transport
from .settings import HEARTBEAT
from .tls import Parameters, amqp_parameters, redis_parameters, weakness
from .transport_options import transport_options
from .values import LONGEST, Notes, timeout

#: `app.connection_for_read` or `app.connection_for_write`. Neither connects.
Connect = Callable[..., Connection]

#: Transport options that replace a part of the URL or a setting (`kombu/transport/pyamqp.py`, `establish_connection`).
AMQP_OVERRIDES = ("connect_timeout", "login_method", "password", "userid", "virtual_host")


def connection_facts(connect: Connect, notes: Notes) -> dict[str, Any]:
    """The first address of a broker, and in `alternates` those to fail over to."""
    conn = connect()
    alternates = []
    for place, url in enumerate(conn.alt[1:], start=2):
        try:
            if url.strip():
                alternates.append(address_facts(alternate(connect, url.strip()), notes))
        except Exception as error:
            # Celery starts all the same. The text of the error may contain a part of the password.
            notes.append(f"broker_url: URL {place} of the list is invalid and is ignored ({type(error).__name__})")
    return {**address_facts(conn, notes), "alternates": alternates}


def alternate(connect: Connect, url: str) -> Connection:
    """A connection to one of the other URLs. A host name alone has all the rest from the first URL."""
    if "://" in url:
        return connect(url)
    conn = connect()
    conn.switch(url)
    return conn


def address_facts(conn: Connection, notes: Notes) -> dict[str, Any]:
    """One address: its URL and its other options. `refusal` is the reason why the worker cannot use it, if any."""
    if conn.transport.driver_type == "amqp":
        apply_overrides(conn)
    refusal = resolve_transport(conn) or postgres_refusal(conn)
    url = url_of(conn)
    scheme = url.partition(":")[0].lower()
    return {
        "transport": conn.transport_cls,
        "refusal": refusal,
        "kombu": kombu.__version__,
        "url": url,
        "ssl": tls_facts(conn, notes),
        "credential_provider": provider_name(conn),
        "options": transport_options(conn, scheme, notes),
        "heartbeat": HEARTBEAT("broker_url: heartbeat", conn.heartbeat, notes),
        "connect_timeout": timeout("broker_connection_timeout", conn.connect_timeout, notes),
        "login_method": conn.login_method,
    }


def postgres_refusal(conn: Connection) -> str | None:
    """Why tasks could not send to this PostgreSQL broker. The messenger cannot tell, as it gets a cleaned-up URL."""
    if conn.transport.driver_type == "postgresql":
        try:
            conn.transport.address.require_valid()
            # Without a driver, every workflow would end after its first task. Children inherit the import.
            conn.transport.driver_version()
        except OperationalError as error:
            return str(error)
    return None


def apply_overrides(conn: Connection) -> None:
    """Moves `AMQP_OVERRIDES` from the transport options, which each connection has a copy of, to its attributes."""
    for name in AMQP_OVERRIDES:
        if name in conn.transport_options:
            setattr(conn, name, conn.transport_options.pop(name))
    if conn.connect_timeout is None:
        conn.connect_timeout = LONGEST  # ten years, which stands for no limit


def tls_facts(conn: Connection, notes: Notes) -> Parameters | bool:
    """The parameters of TLS, or false without it."""
    driver = conn.transport.driver_type
    if driver == "amqp":
        # kombu passes the transport options on to py-amqp, where they take precedence.
        given = conn.transport_options.get("ssl", conn.ssl)
        if conn.ssl and not given:
            effect = "ssl overrides broker_use_ssl, so the connection is not encrypted"
            notes.append(weakness("broker_transport_options", effect, "only broker_use_ssl"))
        return amqp_parameters(given, conn.hostname, notes) if given else False
    if driver == "postgresql":
        return bool(conn.ssl)  # only for the warning that it has no effect
    if driver == "redis" and conn.ssl and isinstance(conn.ssl, Mapping):
        return redis_parameters(conn.ssl, "broker_use_ssl", conn.transport_options, notes)
    return False


def url_of(conn: Connection) -> str:
    """The URL with every part escaped."""
    if conn.transport.driver_type == "redis":
        with suppress(ValueError):  # the messenger reports a database that is no number
            conn.virtual_host = str(int(str(conn.virtual_host).lstrip("/")))
    url: str = conn.as_uri(include_password=True)
    if url.lower().startswith("sqs:") and conn.hostname is None:
        # kombu shows a missing host as localhost, but it stands for Amazon's endpoint.
        return "".join(url.rsplit("localhost", 1))
    return url
