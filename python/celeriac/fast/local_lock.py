"""A lock for the processes of one machine. Unlike a lease, it outlasts a stall and ends with its holder."""

from __future__ import annotations

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256

HELD: set[socket.socket] = set()


@contextmanager
def try_lock(name: str) -> Iterator[bool]:
    """Yields false if the lock has another holder. A process that may not bind sockets goes on without it."""
    with socket.socket(socket.AF_UNIX) as lock:
        HELD.add(lock)
        try:
            yield bind(lock, name)
        finally:
            HELD.discard(lock)


def bind(lock: socket.socket, name: str) -> bool:
    try:
        # An address has at most 108 bytes.
        lock.bind("\0celeriac-lock-" + sha256(ascii(name).encode()).hexdigest())
    except OSError as error:
        return error.errno != errno.EADDRINUSE
    return True


def disown() -> None:
    """A process that another thread forks would hold the locks until it ends."""
    while HELD:
        HELD.pop().close()


os.register_at_fork(after_in_child=disown)
