"""Runs blocking calls for coroutines. The threads of `concurrent.futures` would let a stalled server block the exit."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from typing import Any, TypeVar, cast

from celery import exceptions

T = TypeVar("T")

_shared: dict[Hashable, Any] = {}


class TimedOut(exceptions.TimeoutError, TimeoutError):
    """Both Celery's `TimeoutError` and Python's, so that an app can catch either."""


class Answer:
    """What a thread hands to one coroutine. The first value or error counts."""

    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        # An error is part of the result: a future refuses `StopIteration`, and logs exceptions that nobody retrieves.
        self.future: asyncio.Future[tuple[Any, BaseException | None]] = self.loop.create_future()

    def give(self, value: Any = None, error: BaseException | None = None) -> None:
        with suppress(RuntimeError):  # The loop is closed.
            self.loop.call_soon_threadsafe(self._set, value, error)

    async def take(self, timeout: float | None, complaint: str) -> Any:
        timer = None if timeout is None else self.loop.call_later(timeout, self._set, None, TimedOut(complaint))
        try:
            value, error = await self.future
        finally:
            if timer:
                timer.cancel()
        if error is not None:
            raise error
        return value

    def _set(self, value: Any, error: BaseException | None) -> None:
        if not self.future.done():
            self.future.set_result((value, error))


class Threads:
    """Up to `size` threads. A call that is cancelled before its turn is dropped at once."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.started = self.idle = 0
        self.calls: OrderedDict[Answer, Callable[[], Any]] = OrderedDict()
        self.changed = threading.Condition()

    async def call(self, function: Callable[[], Any], timeout: float | None, complaint: str) -> Any:
        answer = Answer()
        try:
            with self.changed:
                self.calls[answer] = partial(copy_context().run, function)
                if self.idle < len(self.calls) and self.started < self.size:
                    start(self._work)
                    self.started += 1
                self.changed.notify()
            return await answer.take(timeout, complaint)
        finally:
            with self.changed:
                self.calls.pop(answer, None)

    def _work(self) -> None:
        while True:
            self._run(*self._next())

    def _next(self) -> tuple[Answer, Callable[[], Any]]:
        with self.changed:
            self.idle += 1
            self.changed.wait_for(lambda: self.calls)
            self.idle -= 1
            return self.calls.popitem(last=False)

    def _run(self, answer: Answer, function: Callable[[], Any]) -> None:
        try:
            answer.give(function())
        except BaseException as error:
            answer.give(error=error)
        close_django_connections()


def start(function: Callable[[], None]) -> None:
    # The thread outlasts the request that starts it, and so must not inherit its trace.
    Context().run(threading.Thread(target=function, name="celeriac.aio", daemon=True).start)


def shared(key: Hashable, create: Callable[[], T]) -> T:
    """The process's one object with this key. A fork never frees its parent's, which would close shared sockets."""
    key = os.getpid(), key
    return cast(T, _shared.get(key) or _shared.setdefault(key, create()))


def close_django_connections() -> None:
    """Closes this thread's database connections. Django does that only in threads that serve requests."""
    if database := sys.modules.get("django.db"):
        with suppress(Exception):
            database.connections.close_all()
