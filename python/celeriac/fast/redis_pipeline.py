"""Sends commands on a connection of redis-py's pool, and reads their replies later."""

from __future__ import annotations

import fcntl
import os
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import Any, Generic, TypeVar

import redis

T = TypeVar("T")
#: Linux's ioctl for the number of bytes that a socket has not sent yet.
SIOCOUTQNSD = 0x894B


class Pipeline(Generic[T]):
    """Borrows an idle connection while replies are due. Any other use of the pool waits for these replies first.

    `on_reply` gets the `subject` given to `send`, the time of sending, and the reply: bytes, an error, `None` if lost.
    """

    def __init__(self, pool: Any, on_reply: Callable[[T, float, Any], None]) -> None:
        self.pool, self.on_reply = pool, on_reply
        self.forget()
        os.register_at_fork(after_in_child=self.forget)

        def get_connection(*args: Any, **kwargs: Any) -> Any:
            self.read_all()
            return type(pool).get_connection(pool, *args, **kwargs)

        pool.get_connection = get_connection

    def forget(self) -> None:
        self.connection: Any = None
        #: The subjects of the commands, and when they were sent.
        self.unanswered: deque[tuple[T, float]] = deque()
        self.lock = threading.RLock()

    def send(self, command: bytes, subject: T) -> bool:
        """Returns false if the command has not left this process."""
        with self.lock:
            idle = self.pool._available_connections
            if self.connection is None:
                if not idle or idle[-1]._sock is None or self.pool.pid != os.getpid():
                    return False
                self.connection = idle.pop()
            elif getattr(self.connection, "is_stale", False):  # one to a cluster would drop the replies that are due
                return False
            try:
                self.connection.send_packed_command([command], check_health=False)
                self.unanswered.append((subject, monotonic()))
            except BaseException as error:
                self.fail(error)
                return False
            # The kernel drops what it has not sent if this process dies with unread replies.
            if has_unsent_bytes(self.connection._sock):
                self.read_all()
            return True

    def read_all(self) -> None:
        if self.connection is not None:
            self.read(len(self.unanswered))

    def read(self, at_least: int = 0) -> None:
        """Waits for this number of replies, and reads those that have arrived."""
        with self.lock:
            try:
                while self.unanswered and (at_least > 0 or self.connection.can_read(0)):
                    try:
                        reply = self.connection.read_response(disable_decoding=True)
                    except redis.ResponseError as error:
                        reply = error
                    self.on_reply(*self.unanswered.popleft(), reply)
                    at_least -= 1
            except BaseException as error:
                self.fail(error)
            if not self.unanswered:
                self.release()

    def fail(self, error: BaseException) -> None:
        """Drops the connection after any error, even a time limit, so that no command gets another's reply."""
        with suppress(Exception):
            self.connection.disconnect()
        while self.unanswered:
            self.on_reply(*self.unanswered.popleft(), None)
        self.release()
        if not isinstance(error, (redis.RedisError, OSError)):
            raise error

    def release(self) -> None:
        connection, self.connection = self.connection, None
        if connection is not None:
            self.pool._available_connections.append(connection)


def has_unsent_bytes(socket: Any) -> bool:
    try:
        return any(fcntl.ioctl(socket.fileno(), SIOCOUTQNSD, bytes(4)))
    except OSError:  # a Unix socket, whose bytes are with the server at once
        return False
