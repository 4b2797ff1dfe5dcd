"""Calls to the messenger, which has the state of the worker (`crates/python/src/bootsteps/calls.rs`)."""

from __future__ import annotations

import _thread
from collections.abc import Callable
from typing import Any

from .. import wire
from ..plain import plain

_socket: wire.Stream | None = None
#: Answers have no numbers, so calls take turns. A call never yields to another greenlet, and this lock is not patched.
_lock: Any = _thread.RLock()
#: Signal handlers that wait for the end of a call in the main thread.
_deferred: list[Callable[[], None]] = []


class CallError(ValueError):
    """The messenger has refused a call."""


def connect(socket: wire.Stream) -> None:
    global _socket
    _socket = socket


def disconnect() -> None:
    global _socket, _lock
    _socket, _lock = None, _thread.RLock()


def is_connected() -> bool:
    """Whether the worker runs, and this is its main process."""
    return _socket is not None


def call(method: str, /, **arguments: Any) -> Any:
    """Runs a remote control command or another call in the messenger, and returns its answer."""
    socket, lock = _socket, _lock
    if socket is None:
        raise RuntimeError(f"{method} needs a running worker: use it in the main process, from a bootstep's start() on")
    if lock._is_owned():
        raise RuntimeError(f"{method}: a signal handler has interrupted another call to the worker")
    message = method, plain(arguments)
    with lock:
        socket.send(message)
        answer = socket.receive()
        interrupted = _deferred[:]
        _deferred.clear()
    for handler in interrupted:
        handler()
    if answer is None:
        raise RuntimeError(f"{method}: the worker has ended")
    (is_ok, value), _ = answer
    if not is_ok:
        raise CallError(f"{method}: {value}")
    return value


def outside_of_calls(handler: Callable[[], None]) -> None:
    """Runs a signal handler now, or after the call that the signal has interrupted."""
    if _lock._is_owned():
        _deferred.append(handler)
    else:
        handler()
