"""Makes redis-py leave a silent master as soon as Sentinel has replaced it, and not at each connection's timeout.

A connection asks Sentinel only while it waits, so a healthy master causes no traffic. If Sentinel still names the same
master, it waits until its own timeout. Otherwise it raises the error of a crashed master, which Celery and kombu retry.
"""

from __future__ import annotations

import selectors
import socket
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from copy import copy
from functools import cache
from time import monotonic
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel, SentinelManagedConnection

from ..compat import installed
from ..compat.private_names import SENTINEL

#: After so many seconds of silence, a connection asks for the master, and a question goes to the next sentinel.
SHORT_TIMEOUT = 1.0
#: A writable socket takes so many bytes without blocking. Longer commands are sent in pieces, with a wait before each.
PIECE = 8192


@cache
def install() -> None:
    if installed.lacks(SENTINEL):
        return
    cls: Any = SentinelManagedConnection
    manager: Any = Sentinel
    read, discover = cls.read_response, manager.discover_master

    def discover_master(self: Any, service_name: str) -> Any:
        """Tries short timeouts first, since a sentinel often fails with its master, and then the app's own timeout."""
        with suppress(redis.RedisError):
            return discover(with_short_timeouts(self), service_name)
        return discover(self, service_name)

    def wait(connection: Any, is_ready: Callable[[float], Any], timeout: float | None) -> None:
        pool, deadline = connection.connection_pool, monotonic() + (timeout or float("inf"))
        while not is_ready(max(0.001, min(SHORT_TIMEOUT, deadline - monotonic()))):
            own = master = connection.host, connection.port
            if monotonic() >= deadline:
                connection.disconnect()
                raise redis.TimeoutError(f"Timeout waiting for {connection.host}:{connection.port}")
            with suppress(redis.RedisError):
                master = discover(with_short_timeouts(pool.sentinel_manager), pool.service_name)
            if tuple(master) != own:
                connection.disconnect()
                raise redis.ConnectionError("Sentinel has replaced the master")

    def read_response(self: Any, *args: Any, **options: Any) -> Any:
        # Subscribers poll before they read, or wait without an end.
        is_subscriber = options.get("push_request") or "timeout" in options
        if self._sock and self.connection_pool.is_master and not is_subscriber:
            try:
                wait(self, self.can_read, self.socket_timeout)
            except BaseException:  # after a time limit, the next command would get this one's answer
                if options.get("disconnect_on_error", True):
                    self.disconnect()
                raise
        return read(self, *args, **options)

    def in_pieces(self: Any, command: Iterable[bytes]) -> Iterator[memoryview]:
        with selectors.DefaultSelector() as selector:
            selector.register(self._sock, selectors.EVENT_WRITE)
            for item in command:
                for start in range(0, len(item), PIECE):
                    wait(self, selector.select, self.socket_timeout)
                    yield memoryview(item)[start : start + PIECE]

    def send_packed_command(self: Any, command: Any, *args: Any, **options: Any) -> Any:
        is_long = self.connection_pool.is_master and type(command) is list and sum(map(len, command)) > PIECE
        return super(cls, self).send_packed_command(in_pieces(self, command) if is_long else command, *args, **options)

    def _connect(self: Any) -> Any:
        if not self.connection_pool.is_master:
            return super(cls, self)._connect()
        timeout, connected = self.socket_connect_timeout, []

        def attempt(_: float) -> list[Any]:
            with suppress(socket.timeout):
                connected.append(super(cls, self)._connect())
            # Each attempt gets more time, up to the app's timeout or 30 s, because a slow network needs longer.
            self.socket_connect_timeout = min(timeout or 30, self.socket_connect_timeout + SHORT_TIMEOUT)
            return connected

        self.socket_connect_timeout = min(timeout or SHORT_TIMEOUT, SHORT_TIMEOUT)
        try:
            # Without a timeout, Linux gives up after about two minutes.
            wait(self, attempt, timeout or 130)
        finally:
            self.socket_connect_timeout = timeout
        return connected[0]

    manager.discover_master = discover_master
    cls.read_response, cls.send_packed_command, cls._connect = read_response, send_packed_command, _connect


def with_short_timeouts(manager: Any) -> Any:
    """The same sentinels, with short timeouts."""
    if "celeriac_twin" not in vars(manager):
        twin = copy(manager)
        twin.sentinels = [quick_client(one.connection_pool) for one in manager.sentinels]
        manager.celeriac_twin = twin
    return manager.celeriac_twin


def quick_client(pool: Any) -> Any:
    short = {"socket_timeout": SHORT_TIMEOUT, "socket_connect_timeout": SHORT_TIMEOUT, "retry": Retry(NoBackoff(), 0)}
    options = {**pool.connection_kwargs, **short}
    return redis.Redis(connection_pool=redis.ConnectionPool(pool.connection_class, **options))
