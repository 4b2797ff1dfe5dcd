"""Finds the address of an app's result store, and compares it with that of its broker."""

from __future__ import annotations

import os
import re
from typing import Any

from kombu import Connection

from ..address import Address, warn_once
from ..broker import Broker, broker_at
from . import errors

#: Those of `result_backend_transport_options` that apply. The results of a chord are always in order.
OPTIONS = ("schema", "retry_policy", "result_chord_ordered")
#: The URL that `django_tests.py` gives in place of the real database's.
NOWHERE = "memory://"
SCHEME = re.compile(r"postgres(ql)?(\+\w+)?://", re.IGNORECASE)


class Location:
    """Where a store is. Nothing here connects."""

    def __init__(self, app: Any, url: str | None) -> None:
        self.url = url
        own, other = store_address(app, url), broker_address(app)
        self.shares_broker = other is not None and not own.problem and is_same_schema(own, other)
        #: It is the broker's own if both log in alike, so that they share a connection.
        self.address = other if other and self.shares_broker and other.parameters == own.parameters else own
        self.known: Broker | None = None

    def broker(self) -> Broker:
        if self.known is None or self.known.pid != os.getpid() or self.known.server.is_retired:
            try:
                self.address.check()
            except errors.OF_CONNECTION as error:
                raise errors.of_store(error) from None
            self.known = broker_at(self.address)
        return self.known


def store_address(app: Any, url: str | None) -> Address:
    options = app.conf.result_backend_transport_options or {}
    for name in options:
        if name not in OPTIONS:
            warn_once(f"PostgreSQL ignores {name} of result_backend_transport_options; it has {', '.join(OPTIONS)}")
    # Of `postgresql+psycopg://`, Celery passes on only what follows the plus.
    client = Connection(
        f"postgresql://{(url or '').partition('://')[2]}",
        transport_options={"schema": options.get("schema")},
        connect_timeout=app.conf.broker_connection_timeout,
    )
    address: Address = client.transport.address
    if url == NOWHERE:
        address.problem = "this test of Django has no test database; let it name that in `databases`"
    return address


def broker_address(app: Any) -> Address | None:
    """The address of the app's broker, if that is one valid PostgreSQL for both reading and writing."""
    conf = app.conf
    if not all(SCHEME.match(str(url)) for url in (conf.broker_read_url, conf.broker_write_url)):
        return None
    reading, writing = app.connection_for_read().transport, app.connection_for_write().transport
    addresses = [getattr(transport, "address", None) for transport in (reading, writing)]
    valid = [one for one in addresses if isinstance(one, Address) and not one.problem]
    return valid[1] if len(valid) == 2 and is_same_schema(*valid) else None


def is_same_schema(one: Address, other: Address) -> bool:
    """Roles and options may differ."""
    return schema_of(one) == schema_of(other)


def schema_of(address: Address) -> tuple[Any, ...]:
    given = address.given
    hosts, ports = given.get("host", "").split(","), given.get("port", "").split(",")
    ports *= len(hosts) if len(ports) == 1 else 1
    servers = {(host, port or "5432") for host, port in zip(hosts, ports)}
    database = given.get("dbname") or given.get("user")  # libpq's default
    return servers, given.get("hostaddr"), given.get("service"), database, address.schema
