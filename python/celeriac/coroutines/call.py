"""One run of a task's coroutine: its context, its interruption and its outcome.

The *tracer* is Celery's synchronous function around a task. It waits for the coroutine, which may run in another
thread. Celery keeps the current task and request in stacks by thread, so `ident` gives the coroutine the tracer's key.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any

from billiard.exceptions import SoftTimeLimitExceeded
from celery._state import _task_stack
from celery.utils.threads import get_ident  # the current greenlet, if that package is installed

from . import lifespans
from .soft_limits import SoftLimitCancellation, pass_task_groups

#: The current call. It is set in a task's coroutine, and in all that this starts.
CURRENT: ContextVar[Call] = ContextVar("celeriac.call")


class Call:
    """The tracer creates it, and calls `outcome` and `leave`. The loop's thread calls `start` and `interrupt`."""

    task: asyncio.Task[None] | None = None
    loop_thread: int | None = None
    on_start: Callable[[], None] | None = None
    value: Any = None
    error: BaseException | None = None
    #: What the call ends with if it is cancelled.
    interruption: BaseException | None = None
    is_soft_limit_due = False
    #: Its use of Django's connections, if the app has any.
    session: Any = None
    #: The `TracerThread` that runs its functions of `sync_to_async`; `None` if they run in another thread.
    tracer_thread: Any = None
    #: The tracer's thread-local values, if the coroutine or its functions run in another thread.
    loan: Any = None
    #: Whether other tasks use its loop, and its tracer's thread, at the same time. The pool asyncio sets them.
    shares_loop = shares_thread = False

    def __init__(self, task: Any, awaitable: Any) -> None:
        requests = requests_of(task)
        self.name, self.id, self.is_eager = task.name, requests[0].id, requests[0].is_eager
        self.request = traced_request(requests)
        if self.request is not None:
            self.request.celeriac_is_awaited = True  # so `callers.py` leaves inner coroutines to this one
        self.awaitable = awaitable
        self.thread = threading.get_ident()
        #: The key of the tracer in Celery's stacks, while it waits.
        self.tracer = ident({})  # the empty storage has no stack to copy
        #: The storage and the key of each copy of a stack that `ident` has made, for `leave` to remove.
        self.copies: list[tuple[dict[Any, Any], Any]] = []
        self.context = copy_context()
        self.context.run(CURRENT.set, self)
        #: The variables before the coroutine has set any.
        self.first_context: Context | None = self.context.copy()
        follow_tracer(_task_stack)

    def start(self, loop: asyncio.AbstractEventLoop) -> asyncio.Task[None]:
        self.loop_thread = threading.get_ident()
        # This bypasses the loop's task factory, which would hide the `Driver`. Sentry's also reports retries as errors.
        self.task = self.context.run(asyncio.Task, Driver(self, self.run()), loop=loop)
        return self.task

    async def run(self) -> None:
        """Raises nothing, because asyncio lets `SystemExit` end the loop."""
        try:
            if self.interruption is not None or self.tracer is None:  # or the tracer has stopped waiting
                raise asyncio.CancelledError
            if self.on_start:
                self.on_start()
            await lifespans.open_all()  # the resources that the app declares for each loop
            self.value = await self.awaitable
        except BaseException as error:
            self.error = error

    def interrupt(self, error: BaseException) -> None:
        self.interruption = error
        self.is_soft_limit_due = isinstance(error, SoftTimeLimitExceeded)
        if self.task is not None:
            self.task.cancel()

    def outcome(self) -> Any:
        error = asyncio.CancelledError() if self.task and self.task.cancelled() else self.error
        if self.interruption is not None and not isinstance(self.interruption, Exception):
            raise self.interruption  # an exit ends the call even if the coroutine has caught its cancellation
        if isinstance(error, asyncio.CancelledError):
            # The tracer stores only an `Exception`.
            raise (self.interruption or concurrent.futures.CancelledError()).with_traceback(error.__traceback__)
        if error is not None:
            raise error
        return self.value

    def leave(self) -> None:
        """Drops the outcome and the key to the tracer's stacks, because background tasks may keep this object alive."""
        if self.request is not None:
            vars(self.request).pop("celeriac_is_awaited", None)
        self.tracer = self.request = self.value = self.error = None
        while self.copies:
            dict.pop(*self.copies.pop(), None)
        if self.task is not None and self.task.done():
            if getattr(self.awaitable, "cr_frame", None) and self.awaitable.cr_await is None:
                self.awaitable.close()  # it never started, and Python would warn of that
            self.task = self.context = self.interruption = None  # type: ignore[assignment]
            self.awaitable = None
        self.first_context = None


class Driver(Coroutine):  # type: ignore[type-arg]
    """Stands between asyncio and a coroutine, to choose the exception that a cancellation raises."""

    __slots__ = ("call", "coroutine", "send")
    send: Callable[[Any], Any]

    def __init__(self, call: Call, coroutine: Any) -> None:
        self.call, self.coroutine, self.send = call, coroutine, coroutine.send

    def throw(self, error: Any, *more: Any) -> Any:
        if self.call.is_soft_limit_due and isinstance(error, asyncio.CancelledError):
            self.call.is_soft_limit_due = False
            pass_task_groups()  # keeps a `TaskGroup` from wrapping this error in an `ExceptionGroup`
            error = SoftLimitCancellation()
        return self.coroutine.throw(error, *more)

    def close(self) -> None:
        self.coroutine.close()

    def __await__(self) -> Any:
        return self.coroutine.__await__()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.coroutine, name)


def requests_of(task: Any) -> list[Any]:
    """The task's stack of requests. `Task.__call__` may have put one of its own above the tracer's."""
    return getattr(task.request_stack, "stack", None) or [task.request]


def traced_request(requests: list[Any]) -> Any:
    """The request of the innermost tracer, or `None` if the task has only been called directly."""
    for request in reversed(requests):
        if not request.called_directly:
            return request
    return None


def call_of(task: asyncio.Task[Any] | None) -> Call | None:
    """The call that a task of asyncio runs or, from Python 3.12, was started by."""
    if task is not None and isinstance(driver := task.get_coro(), Driver):
        return driver.call
    get_context = getattr(task, "get_context", None)
    return get_context().get(CURRENT) if get_context else None


def ident(storage: dict[Any, Any]) -> Any:
    """The caller's key in a stack. The loop's thread uses the tracer's. Others may call tasks, so each gets a copy."""
    call = CURRENT.get(None)
    if call is None:
        return get_ident()
    if call.tracer is not None and call.loop_thread == threading.get_ident():
        return call.tracer
    key = call, get_ident()
    if key not in storage and (original := storage.get(call.tracer)):
        storage[key] = {"stack": list(original["stack"])}
        call.copies.append((storage, key))
    return key


def follow_tracer(stack: Any) -> None:
    """Makes one of Celery's per-thread stacks use `ident`, so that a coroutine sees its tracer's entries."""
    if getattr(stack, "__ident_func__", None) is get_ident:  # an app with a loop of its own may have replaced it
        stack.__ident_func__ = partial(ident, stack._local.__storage__)
