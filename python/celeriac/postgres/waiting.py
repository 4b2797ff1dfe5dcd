"""Waits for sockets in a way that gevent and eventlet can patch, and that a signal can interrupt at any point."""

from __future__ import annotations

import math
import os
import select
import socket
import weakref
from collections.abc import Sequence
from contextlib import suppress
from contextvars import ContextVar

#: Callers wait in loops, so a longer time would gain nothing.
LONGEST = 3600.0

#: The time of `monotonic` at which this context stops waiting for the broker, whatever kombu has asked of it.
LIMIT: ContextVar[float] = ContextVar("limit", default=math.inf)


def wait(readers: Sequence[int], timeout: float, writers: Sequence[int] = ()) -> bool:
    """Whether one of the descriptors is ready within so many seconds."""
    timeout = min(max(timeout, 0), LONGEST)
    # eventlet and Windows have only `select`, which fails for descriptors above 1023.
    if not hasattr(select, "poll"):
        return any(select.select(readers, writers, writers, timeout))
    poller = select.poll()
    for fd in {*readers, *writers}:
        poller.register(fd, select.POLLIN * (fd in readers) | select.POLLOUT * (fd in writers))
    return bool(poller.poll(math.ceil(timeout * 1000)))


class Bell:
    """A descriptor that any thread can make readable. Unlike an event, it takes no lock and fits kombu's loop."""

    def __init__(self) -> None:
        self.reader, self.writer = ends = socket.socketpair()
        for end in ends:
            end.setblocking(False)
        self.fd = self.reader.fileno()
        weakref.finalize(self, close_own, ends, os.getpid()).atexit = False

    def ring(self) -> None:
        with suppress(BlockingIOError):
            self.writer.send(b"!")

    def clear(self) -> None:
        with suppress(BlockingIOError):
            self.reader.recv(4096)


def close_own(ends: Sequence[socket.socket], pid: int) -> None:
    """Closes the sockets, except in a forked child, which may have closed them and reused their descriptors."""
    for end in ends:
        if os.getpid() == pid:
            end.close()
        else:
            end.detach()
