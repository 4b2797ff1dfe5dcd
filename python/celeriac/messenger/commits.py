"""Has the messenger commit the end of a task, and waits for its verdict (`crates/python/src/host/commits.rs`)."""

from __future__ import annotations

import os
from _socket import AF_UNIX, SOCK_STREAM, socket
from collections.abc import Callable
from typing import Any

from .. import wire

#: The connections that no thread uses, by process and by the messenger's address.
idle: dict[tuple[int, str], list[wire.Stream]] = {}


def ask(app: Any, request: tuple[Any, ...], wait: Callable[[int], bool]) -> tuple[str, str]:
    """Returns a verdict and its detail. `wait` returns whether a descriptor is readable, and is called until it is."""
    streams = idle.setdefault((os.getpid(), app.celeriac_writes), [])
    try:
        stream, is_new = streams.pop(), False
    except IndexError:
        stream, is_new = wire.Stream(socket(AF_UNIX, SOCK_STREAM).detach()), True
    answer = None
    try:
        if is_new:
            stream.socket.connect(f"\0{app.celeriac_writes}")
        stream.send(request)
        while not wait(stream.fileno()):
            pass
        answer = stream.receive()
    except OSError:  # the worker has ended
        pass
    finally:
        if answer is None:  # also after a signal's exception: the next caller must not get this verdict
            stream.close()
        else:
            streams.append(stream)
    verdict, detail = answer[0] if answer else ("dropped", "")
    return verdict, detail
