"""kombu's transport for PostgreSQL. Its connections are light: those of a process share one `Broker`.

The broker's `poller` thread fetches messages, and `hurry` wakes it. It puts them into a connection's `inbox`, until
the time `inbox.wanted_until`, and rings the inbox's `bell`, a socket that the connection waits on.
"""

from __future__ import annotations

import math
import os
import socket
from time import monotonic
from typing import Any

from kombu.transport import base

from . import drivers
from .address import Address
from .broker import broker_at, is_collecting
from .channel import Channel
from .deliveries import Inbox
from .errors import Lost
from .topology import KINDS
from .waiting import wait

#: A connection claims messages for so long after it was last drained.
DRAIN_GAP = 0.1


class Connection:
    def __init__(self, client: Any, address: Address) -> None:
        self.client, self.address = client, address
        self.broker = broker_at(address)
        self.channels: set[Channel] = set()
        self.inbox = Inbox()
        self.hub: Any = None  # kombu's event loop; with one, the connection wants messages all the time
        self.is_closed = False
        if not is_collecting():  # a send in the app's own transaction must not wait for a second connection
            self.broker.server.open()
        self.broker.server.users.add(self)

    @property
    def is_open(self) -> bool:
        """In a child process, kombu opens another."""
        return not self.is_closed and self.broker.pid == os.getpid()

    def drain_events(self, timeout: float | None = None) -> None:
        """Passes one message to its callback."""
        deadline = math.inf if timeout is None else monotonic() + timeout
        try:
            self.inbox.wanted_until = math.inf
            while not self.deliver():
                self.broker.poller.hurry()
                if monotonic() >= deadline:
                    raise socket.timeout()
                if wait([self.inbox.bell.fd], deadline - monotonic()):
                    self.inbox.bell.clear()
        finally:
            if self.hub is None:
                self.inbox.wanted_until = monotonic() + DRAIN_GAP

    def deliver(self) -> bool:
        if not self.is_open:
            raise Lost("The connection is closed")
        self.inbox.raise_error()
        while self.inbox.arrivals:
            subscription = self.inbox.arrivals.popleft()  # it is listed once for each delivery
            if delivery := subscription.take():
                subscription.receive(delivery)  # calls the callback
                if subscription.no_ack:
                    self.broker.poller.hurry()
                return True
        return False

    def register(self, hub: Any) -> None:
        self.hub, self.inbox.wanted_until = hub, math.inf
        hub.add_reader(self.inbox.bell.fd, self.on_readable)
        self.inbox.ring()

    def on_readable(self) -> None:
        """One message for each turn of the loop, so that acknowledgements and a shutdown come in between."""
        self.inbox.bell.clear()
        try:
            self.deliver()
        finally:
            if self.inbox.arrivals:
                self.inbox.ring()
            else:
                self.broker.poller.hurry()

    def unregister(self) -> None:
        if self.hub is not None:
            self.hub.remove(self.inbox.bell.fd)
        self.hub, self.inbox.wanted_until = None, -math.inf

    def close(self) -> None:
        if self.is_open:
            self.is_closed = True
            self.unregister()
            for channel in list(self.channels):
                channel.close()
            self.inbox.ring()  # wakes a waiting `drain_events`, which then raises `Lost`
            self.broker.detach(self)  # the last one ends the process's connection to the server


class Transport(base.Transport):
    Channel = Channel

    can_parse_url = True
    driver_type = "postgresql"
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=frozenset(KINDS))

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.address = Address(client)

    @property
    def driver_name(self) -> str:
        return drivers.installed().name

    def driver_version(self) -> str:
        return drivers.installed().version

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return self.address.url(None if include_password else mask)

    def establish_connection(self) -> Connection:
        self.address.check()
        return Connection(self.client, self.address)

    def verify_connection(self, connection: Connection) -> bool:
        return connection.is_open

    def close_connection(self, connection: Connection) -> None:
        connection.close()

    def create_channel(self, connection: Connection | None) -> Any:
        if connection is None:
            raise Lost("The connection is closed")
        channel = self.Channel(connection)
        connection.channels.add(channel)
        return channel

    def close_channel(self, channel: Any) -> None:
        channel.close()

    def drain_events(self, connection: Connection | None, timeout: float | None = None) -> None:
        if connection is None:
            raise Lost("The connection is closed")
        connection.drain_events(timeout)

    def register_with_event_loop(self, connection: Connection, loop: Any) -> None:
        connection.register(loop)

    def unregister_from_event_loop(self, connection: Connection, loop: Any) -> None:
        connection.unregister()
