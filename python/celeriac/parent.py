"""Calls from the service to the parent, which has the state of the worker (`crates/python/src/bootsteps/calls.rs`)."""

from __future__ import annotations

import os
import threading
from typing import Any

from . import wire
from .plain import plain

_link: wire.Stream | None = None
#: The app may call from its own threads, and answers have no numbers.
_lock = threading.Lock()


def connect(fd: int) -> None:
    global _link
    _link = wire.Stream(fd)
    os.register_at_fork(after_in_child=disconnect)


def disconnect() -> None:
    global _link
    _link = None


def is_connected() -> bool:
    """Whether this process is the service. The zygote and the children cannot call."""
    return _link is not None


def call(method: str, /, **arguments: Any) -> Any:
    """Runs a remote control command or another call in the parent, and returns its answer."""
    if _link is None:
        raise RuntimeError(f"{method} needs a running worker: use it in a bootstep's start() or later, not in a task")
    with _lock:
        _link.send((method, plain(arguments)))
        answer = _link.receive()
    if answer is None:
        raise RuntimeError(f"{method}: the worker has ended")
    (is_ok, value), _ = answer
    if not is_ok:
        raise ValueError(f"{method}: {value}")
    return value
