"""Runs the thread-sensitive functions of a coroutine in its tracer's thread, as `async_to_sync` does.

The *tracer* is Celery's synchronous code around the task, and a *function* is one that `sync_to_async` runs. Only in
that thread does a function see what a base class or a hook keeps in a `threading.local`, such as a tenant. In return,
the task cannot end before its functions, so a task whose thread can have no such state leaves them to another thread.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from _thread import start_new_thread
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from copy import copy
from time import sleep
from typing import Any

from celery._state import _task_stack

from .call import Call
from .database import connections
from .hooks import has_code_around, has_process_hook

#: The query of an interrupted function is cancelled after so many seconds. A signal may stop the function earlier.
QUERY_GRACE = 0.5


class TracerThread:
    """The queue of functions for the tracer's thread. `wake` makes that thread call `run_next`."""

    def __init__(self, call: Call, wake: Callable[[], None]) -> None:
        # `session` is the task's use of Django's database connections, or None without any.
        self.name, self.session, self.wake = call.name, call.session, wake
        self.waiting: deque[tuple[Future[Any], Callable[[], Any]]] = deque()
        self.is_open = True
        self.running: Future[Any] | None = None
        #: The function that was running at an interruption, and the exception that it has not got yet.
        self.interrupted: tuple[Future[Any], BaseException] | None = None
        self.submitting = threading.Lock()
        #: Held while a query is cancelled, so that this cannot hit a query of the next function or of a hook.
        self.cancelling = threading.Lock()
        if self.session is not None:
            self.session.raise_if_interrupted = self.raise_if_interrupted

    def submit(self, function: Callable[[], Any]) -> Future[Any]:
        with self.submitting:
            if not self.is_open:  # another thread would run it without the task's tenant
                raise RuntimeError(f"{self.name} has ended, so its thread runs no further code of sync_to_async")
            self.waiting.append((future := Future[Any](), function))
        self.wake()
        return future

    def run_next(self, around: Callable[[], AbstractContextManager[None]] = nullcontext) -> BaseException | None:
        """Returns what the function has raised. Its awaiter learns the outcome after the block of `around`."""
        if not self.waiting:
            return None
        future, function = self.waiting.popleft()
        if not future.set_running_or_notify_cancel():
            return None
        try:
            with around(), unknown_to_asgiref():
                value = self.run(future, function)
        except BaseException as error:
            future.set_exception(error)
            return error
        future.set_result(value)
        return None

    def run(self, future: Future[Any], function: Callable[[], Any]) -> Any:
        try:
            self.running = future
            return function()
        finally:
            self.running = None
            with self.cancelling:
                self.interrupted = None

    def interrupt(self, error: BaseException) -> None:
        """Interrupts the running function, which the task must outlast. Any thread or signal handler may call this."""
        if (future := self.running) is not None:
            self.interrupted = future, copy(error)
            self.cancel_query_later(self.is_interrupted)

    def is_interrupted(self) -> bool:
        return (interrupted := self.interrupted) is not None and interrupted[0] is self.running

    def raise_if_interrupted(self) -> None:
        """Raises the interruption in the running function, only once, so that the function can clean up."""
        if (interrupted := self.interrupted) is not None and interrupted[0] is self.running:
            self.interrupted = None
            raise interrupted[1]

    def cancel_query_later(self, is_needed: Callable[[], bool]) -> None:
        def cancel(future: Future[Any]) -> None:
            sleep(QUERY_GRACE)
            with self.cancelling:
                if self.running is future and is_needed():
                    self.session.cancel_queries()

        if self.session is not None and (future := self.running) is not None:
            with suppress(RuntimeError):  # the system allows no more threads
                start_new_thread(cancel, (future,))

    def close(self) -> None:
        with self.submitting:
            self.is_open = False
        while self.waiting:
            self.waiting.popleft()[0].cancel()


def may_have_state(task: Any) -> bool:
    """Whether the app may keep something for the task's functions in this thread, which has a loop of its own."""
    if connections.are_configured():  # with Django, the coroutine or a view around it may choose a tenant
        return True
    if threading.current_thread() is threading.main_thread() and has_process_hook():  # of `worker_process_init`
        return True
    # Whether synchronous code of the app, such as a hook, runs around the task, or around one that calls it eagerly.
    return any(map(has_code_around, {task, *_task_stack.stack}))


@contextmanager
def unknown_to_asgiref() -> Iterator[None]:
    """Undoes asgiref's note of the loop in this thread, since a later `async_to_sync` would wait for that loop."""
    notes = vars(sys.modules["asgiref.sync"].SyncToAsync.threadlocal)
    before = notes.copy()
    try:
        yield
    finally:
        notes.clear()
        notes.update(before)


@contextmanager
def outside_of_loop() -> Iterator[None]:
    """Hides the running loop while a coroutine waits for an eager call, because Django refuses queries under a loop."""
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    if task is not None:
        asyncio.tasks._leave_task(loop, task)
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)
        if task is not None:
            asyncio.tasks._enter_task(loop, task)
