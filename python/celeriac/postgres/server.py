"""The one connection on which a process makes all its calls to a broker, whatever its threads and kombu's pools."""

from __future__ import annotations

import math
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from time import monotonic
from typing import Any
from weakref import WeakSet

from .address import Address
from .drivers.base import Row
from .errors import Lost, Overdue
from .link import Link
from .primary import connect
from .waiting import LIMIT


class Server:
    def __init__(self, address: Address) -> None:
        self.address = address
        #: The only lock of this package. A signal's handler may send or cancel in the middle of a call, and with two
        #: locks it could wait for a thread that waits for it.
        self.lock = threading.RLock()
        self.link: Link | None = None  # the shared connection
        #: The open kombu connections.
        self.users: WeakSet[Any] = WeakSet()
        self.is_calling = False
        #: Whether its database is about to be dropped.
        self.is_retired = False
        self.has_logged_in = False  # after a first login, a refused one is retried: the password may be changing
        #: When the last attempt to connect has failed, and why.
        self.failure = (-math.inf, "")

    @contextmanager
    def turn(self, deadline: float = math.inf) -> Iterator[None]:
        """Holds the lock. Raises `Lost` at `deadline`, and `Overdue` at `LIMIT`, the deadline of the calling context.

        If an attempt to connect has failed during the wait, it raises that error, and does not try again.
        """
        asked, end = monotonic(), min(deadline, LIMIT.get())
        if asked >= LIMIT.get():
            raise Overdue
        if end < math.inf and not self.lock.acquire(timeout=max(end - asked, 0)):
            raise Overdue if end < deadline else Lost(f"The broker {self.address} has not answered in time")
        with self.lock:
            if end < math.inf:
                self.lock.release()  # the lock is reentrant, and the timed wait has taken it once more
            if self.failure[0] > asked:
                raise Lost(self.failure[1])
            yield

    def call(self, sql: str, *values: Any, deadline: float = math.inf) -> Row:
        """Runs a statement, and returns its first row. A connection that has ended while idle is replaced first."""
        with self.turn(deadline):
            if self.is_calling:  # a signal's handler has interrupted this thread
                with closing(self.connect()) as link:
                    return link.call(sql, *values, deadline=deadline)
            try:
                self.is_calling = True
                return self.open_link().call(sql, *values, deadline=deadline)
            finally:
                self.is_calling = False

    def open(self) -> bool:
        """Connects unless it is connected, and returns whether no pooler is in between."""
        with self.turn():
            link = self.link if self.is_calling else self.open_link()
            return link is not None and link.process is not None  # a pooler hides the server's process id

    def close_if_unused(self) -> None:
        if not self.users and self.lock.acquire(blocking=False):
            try:
                if self.link and not self.is_calling:
                    self.link.close()
            finally:
                self.lock.release()

    def open_link(self) -> Link:
        if self.link is None or not self.link.is_open():
            self.link = None
            try:
                self.link = self.connect()
            except Lost as error:
                self.failure = (monotonic(), str(error))
                raise
        return self.link

    def connect(self) -> Link:
        """Opens a new connection, which the caller closes."""
        if self.is_retired:
            raise self.address.refusal("the tests have left its database")
        link = connect(self.address, self.has_logged_in)
        self.has_logged_in = True
        return link
