"""Django's connections. Its async queries run in a thread of `sync_to_async`, where Celery closes none."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from inspect import getattr_static
from typing import Any

from .call import CURRENT, Call

#: A task's synchronous methods that may reach the result store `django-db`.
STORING = ("add_to_chord", "replace", "retry", "update_state")


def prepare(task: Any, call: Call) -> None:
    """In the tracer's thread."""
    if "django.db" not in sys.modules or not sys.modules["django.conf"].settings.configured:
        return
    call.on_start = attach
    call.transactions = tuple(each for each in open_connections() if each.in_atomic_block)
    for name in STORING if "django_celery_results" in sys.modules else ():
        vars(task).setdefault(name, partial(call_blocking, task, name))


def executors() -> dict[Any, Any]:
    """Where `sync_to_async` looks up the thread of a loop."""
    adapter = getattr(sys.modules.get("asgiref.sync"), "AsyncToSync", None)
    return getattr(adapter, "loop_thread_executors", {})


def attach() -> None:
    if (loop := asyncio.get_running_loop()) not in executors():
        executors()[loop] = QueryThread()


def forget(loop: asyncio.AbstractEventLoop) -> None:
    if queries := executors().pop(loop, None):
        queries.retire()


class QueryThread(Executor):
    """The thread of one loop. Its connections are closed when no task uses them: an iterator may have a cursor."""

    def __init__(self) -> None:
        self.thread = ThreadPoolExecutor(1)
        self.users: set[asyncio.Task[None]] = set()
        self.unfinished: set[Future[Any]] = set()

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        call = CURRENT.get(None)
        user = call.task if call else None
        if user not in self.users:
            self.thread.submit(close_broken)
            if user is not None:
                self.users.add(user)
                user.add_done_callback(self.release)
        future = self.thread.submit(within, call.transactions if call else (), partial(function, *args, **kwargs))
        self.unfinished.add(future)
        future.add_done_callback(self.unfinished.discard)
        return future

    def release(self, user: asyncio.Task[None]) -> None:
        self.users.remove(user)
        if self.users:
            return
        if any(not future.done() for future in self.unfinished.copy()):  # the next task must not wait for it
            self.retire()
            self.thread, self.unfinished = ThreadPoolExecutor(1), set()
        else:
            self.thread.submit(close_all)

    def retire(self) -> None:
        with suppress(RuntimeError):  # the interpreter is exiting
            self.thread.submit(close_all)
        self.thread.shutdown(wait=False)


def within(transactions: tuple[Any, ...], function: Callable[[], Any]) -> Any:
    """Queries take part in the transaction of a test or a base class, whose own thread only waits."""
    connections = sys.modules["django.db"].connections
    with ExitStack() as stack:
        for lent in transactions:
            lent.inc_thread_sharing()
            stack.callback(lent.dec_thread_sharing)
            stack.callback(connections.__setitem__, lent.alias, connections[lent.alias])
            connections[lent.alias] = lent
        return function()


def call_blocking(task: Any, name: str, /, *args: Any, **kwargs: Any) -> Any:
    """Django refuses queries where a loop is running. These methods block it with every other result store, too."""
    method = partial(bound(task, name), *args, **kwargs)
    loop, call = asyncio._get_running_loop(), CURRENT.get(None)
    if loop is None or call is None or (call.is_eager and name != "update_state"):  # these would run tasks
        return method()
    asyncio._set_running_loop(None)
    try:
        return method()
    finally:
        if call.thread != threading.get_ident():
            close_all()
        asyncio._set_running_loop(loop)


def bound(task: Any, name: str) -> Any:
    """Looked up late, because a test may patch the class."""
    member = getattr_static(type(task), name)
    return member.__get__(task, type(task)) if hasattr(member, "__get__") else member


def open_connections() -> list[Any]:
    connections = sys.modules["django.db"].connections
    created = (getattr(connections._connections, alias, None) for alias in connections)
    return [each for each in created if each is not None and each.connection is not None]


def close_all() -> None:
    for connection in open_connections():
        with suppress(Exception):  # it is broken, and Django has dropped it
            connection.close()


def close_broken() -> None:
    for connection in open_connections():
        if not connection.in_atomic_block and not connection.is_usable():
            with suppress(Exception):  # as above
                connection.close()
