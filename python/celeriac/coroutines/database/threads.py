"""The executor of `sync_to_async` for one loop: it chooses the thread of each function. Only that loop calls it.

A task's `Call` has a `tracer_thread` if its functions run in the thread of Celery's tracer, a `loan` if other threads
borrow that thread's `threading.local` values, and a `session` with its connections if the app uses Django.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from ..call import CURRENT
from . import connections
from .session import Session
from .slots import Slots


class QueryThreads(Executor):
    def __init__(self, bound: int) -> None:
        self.slots = Slots(bound)  # bounds how many tasks of this loop have Django connections at once
        #: The thread for `celeriac.lifespan`, for background tasks, and for tasks that get no thread of their own.
        self.main = ThreadPoolExecutor(1)
        #: The tasks that have made a query and have not ended, and their threads.
        self.users: dict[Session, ThreadPoolExecutor] = {}

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """A task's function runs in its tracer's thread if it has that, or with Django in a thread for its session."""
        call, function = CURRENT.get(None), partial(function, *args, **kwargs)
        if call is None or call.task is None or call.task.done():
            return self.submit_without_task(function)
        if call.loan is not None:
            call.loan.update()  # takes in the values that the calling thread has set since
            function = function if call.tracer_thread else partial(call.loan.run, function)
        if not (call.session or call.tracer_thread):
            return self.submit_without_task(function)
        if (session := call.session) is None:
            future: Future[Any] = call.tracer_thread.submit(function)
            return future
        session.slots = self.slots if call.shares_loop else None  # only tasks that share a loop are bounded
        if call.tracer_thread is None and session not in self.users:
            self.users[session] = self.thread_for_task()
            call.task.add_done_callback(lambda _: self.on_end(session))
        future = (call.tracer_thread or self.users[session]).submit(partial(session.run, function))
        session.unfinished = [each for each in session.unfinished if not each.done()] + [future]
        return future

    def submit_without_task(self, function: Callable[[], Any]) -> Future[Any]:
        if connections.are_configured():
            self.main.submit(connections.close_broken)
            return self.main.submit(function)
        future: Future[Any] = sys.modules["asgiref.sync"].SyncToAsync.single_thread_executor.submit(function)
        return future

    def thread_for_task(self) -> ThreadPoolExecutor:
        """A new thread, without the thread-local values of other tasks; or `main`, if the bound is one connection."""
        if self.slots.bound > 1:
            with suppress(RuntimeError):  # the system allows no more
                (thread := ThreadPoolExecutor(1)).submit(int)  # a call that does nothing starts the thread now
                return thread
        return self.main

    def on_end(self, session: Session) -> None:
        """The coroutine has ended. Queries that it has left behind go on."""
        thread = self.users.pop(session)
        with suppress(RuntimeError):  # the interpreter is exiting
            thread.submit(session.end)
        if thread is not self.main:
            thread.shutdown(wait=False)
        elif session.is_busy() and not self.users:  # the next task must not wait for them
            self.close()
            self.main = ThreadPoolExecutor(1)

    def close(self) -> None:
        if connections.are_configured():
            with suppress(RuntimeError):  # the interpreter is exiting
                self.main.submit(lambda: connections.close(connections.of_thread().values()))
        self.main.shutdown(wait=False)
