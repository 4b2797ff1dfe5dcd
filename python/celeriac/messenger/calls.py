"""Calls to the messenger, which has the state of the worker (`crates/python/src/bootsteps/calls.rs`)."""

from __future__ import annotations

import _thread
import marshal
from collections.abc import Callable
from typing import Any

from .. import wire
from ..plain import plain
from . import sockets
from .carried import loads_leniently, unpack

#: Allows one call at a time. gevent does not patch this lock, which is safe because a call never yields.
_lock: Any = _thread.RLock()
#: Signal handlers that wait for the end of a call in their thread, with the id of that thread.
_deferred: list[tuple[int, Callable[[], None]]] = []
_thread_id = _thread.get_ident


class CallError(ValueError):
    """The messenger has refused a call."""


class Channel:
    """The socket for calls. They are numbered, so that the answer to one that a signal has aborted is skipped."""

    def __init__(self, stream: wire.Stream) -> None:
        self.stream = stream
        self.number = 0
        self.received = bytearray()

    def exchange(self, method: str, arguments: Any) -> tuple[bool, Any]:
        self.number += 1
        self.stream.send((method, self.number, arguments))
        while True:
            number, is_ok, value = self.next_answer()
            if number == self.number:
                return is_ok, value

    def next_answer(self) -> Any:
        received = self.received
        while len(received) < (end := 4 + int.from_bytes(received[:4], "little")):  # an answer follows its length
            size = len(received)
            # With `map`, no Python code runs between reading the bytes and keeping them, so no handler does.
            next(map(received.extend, map(self.stream.socket.recv, [wire.PACKET])))
            if len(received) == size:
                raise RuntimeError("the worker has ended")
        answer = received[4:end]
        del received[:end]
        return marshal.loads(answer)


def connect(stream: wire.Stream) -> None:
    sockets.current().channel = Channel(stream)


def after_fork() -> None:
    global _lock
    _lock = _thread.RLock()
    _deferred.clear()


def is_connected() -> bool:
    """Whether the worker runs, and this is its main process."""
    return sockets.current().channel is not None


def call(method: str, /, **arguments: Any) -> Any:
    """Runs a remote control command or another call in the messenger, and returns its answer."""
    channel, lock = sockets.current().channel, _lock
    if channel is None:
        raise RuntimeError(f"{method} needs a running worker: use it in the main process, from a bootstep's start() on")
    if lock._is_owned():
        raise RuntimeError(f"{method}: a signal handler has interrupted another call to the worker")
    try:
        with lock:
            is_ok, value = channel.exchange(method, plain(arguments))
    finally:
        run_deferred()
    if not is_ok:
        raise CallError(f"{method}: {value}")
    return unpack(value, loads_leniently)


def outside_of_calls(handler: Callable[[], None]) -> None:
    """Runs a signal handler now, or after the call that the signal has interrupted."""
    if _lock._is_owned():
        _deferred.append((_thread_id(), handler))
    else:
        handler()


def run_deferred() -> None:
    if _deferred and _deferred[0][0] == _thread_id():
        _, handler = _deferred.pop(0)
        try:
            handler()
        finally:
            run_deferred()
