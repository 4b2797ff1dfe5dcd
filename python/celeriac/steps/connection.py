"""The broker connection of the consumer steps. It is kombu's, because steps declare, consume and publish with it."""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import Any

#: Seconds between two polls of a transport that has no sockets for the event loop.
POLL_INTERVAL = 0.1
#: The most messages of one poll, so that timers and the messenger's requests get their turn.
POLL_BATCH = 100
#: Seconds that a lost connection may take to close.
CLOSE_TIMEOUT = 2


class StepConnection:
    """Opens `consumer.connection`, and has the event loop serve it (`celery/worker/loops.py`)."""

    def __init__(self, consumer: Any) -> None:
        self.hub = hub = consumer.hub
        self.connection = connection = consumer.connection_for_read(heartbeat=consumer.amqheartbeat)
        connection.ensure_connection(max_retries=len(connection.alt), interval_start=0, interval_step=0,
                                     reraise_as_library_errors=False)  # fmt: skip
        consumer.connection = connection
        # A transport does not remove all that it adds to the event loop, so `detach` needs to know what that was.
        readers, ticks, timers = set(hub.readers), set(hub.on_tick), scheduled(hub)
        if connection.transport.implements.asynchronous:
            connection.register_with_event_loop(hub)
        else:
            hub.call_repeatedly(POLL_INTERVAL, self.drain)
        if connection.supports_heartbeats and (interval := connection.get_heartbeat_interval()):
            rate = consumer.app.conf.broker_heartbeat_checkrate
            hub.call_repeatedly(interval / rate, connection.heartbeat_check, rate)
        self.readers, self.ticks = set(hub.readers) - readers, hub.on_tick - ticks
        self.timers = [timer for key, timer in scheduled(hub).items() if key not in timers]

    def drain(self) -> None:
        with suppress(socket.timeout):
            for _ in range(POLL_BATCH):
                self.connection.drain_events(timeout=0.001)

    def detach(self) -> None:
        """Takes the connection out of the event loop: no more messages are handled."""
        while self.readers:
            self.hub.remove(self.readers.pop())
        self.hub.on_tick -= self.ticks
        for timer in self.timers:
            timer.cancel()

    def abandon(self) -> None:
        """Releases a connection that may be lost, without waiting for the broker."""
        self.detach()
        with suppress(Exception):
            self.connection.collect(socket_timeout=CLOSE_TIMEOUT)

    def close(self) -> None:
        self.detach()
        with suppress(Exception):
            self.connection.close()


def scheduled(hub: Any) -> dict[int, Any]:
    return {id(entry): entry for _, _, entry in hub.timer.queue}
