"""Django's async queries. They use the tracer's connections, even where `sync_to_async` runs them in another thread.

| module | job |
|---|---|
| `connections` | reads and replaces the connections of a thread |
| `session` | the connections of one task, which are its tracer's |
| `threads` | chooses the thread of each function |
| `slots` | bounds the tasks that have connections at once |

The *tracer* is Celery's synchronous code around a task. A *function* is one that `sync_to_async` runs. A `Call` has a
`tracer_thread` if its functions run in the tracer's thread, and a `loan` if other threads borrow that thread's locals.
A `Call` is one run of a task's coroutine, and its `thread` is the tracer's.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from contextlib import suppress
from contextvars import copy_context
from functools import cache, partial
from importlib import import_module
from inspect import getattr_static
from typing import Any

from celery.exceptions import ImproperlyConfigured

from ...compat.own_settings import own_setting
from ..call import CURRENT, Call
from . import connections
from .session import RUNNING, Session, follow_connections
from .slots import SETTING as SETTING
from .threads import QueryThreads

#: A task's synchronous methods that may reach the result store `django-db`.
STORING = ("add_to_chord", "replace", "retry", "update_state")
#: The default of `celeriac_django_connections`.
CONNECTIONS = 10

_threads: dict[asyncio.AbstractEventLoop, QueryThreads] = {}


def bound_of(app: Any) -> int:
    value = own_setting(app, SETTING)
    if value is not None and not (str(value).isdecimal() and int(value) > 0):
        raise ImproperlyConfigured(f"{SETTING} must be a positive integer, not {value!r}")
    return int(value or CONNECTIONS)


def has_one_thread(app: Any) -> bool:
    """Whether `celeriac_django_connections` is 1, so that all tasks of a loop run their functions in one thread."""
    return connections.are_configured() and bound_of(app) == 1


@cache
def import_asgiref() -> None:
    """Imports asgiref before any task runs. `prepare` would miss a later import, and leave functions to its thread."""
    with suppress(ImportError):
        import_module("asgiref.sync")


def has_asgiref() -> bool:
    return "asgiref.sync" in sys.modules


def thread_bound() -> list[Any]:
    """The `threading.local` objects that no other thread may share, because they hold connections."""
    handler = getattr(sys.modules.get("django.db"), "connections", None)
    return [RUNNING, *(vars(handler._connections).values() if handler is not None else ())]


def prepare(task: Any, call: Call) -> None:
    """Runs in the tracer's thread before the coroutine starts, and lends it that thread's connections."""
    if "asgiref.sync" not in sys.modules:
        return
    if connections.are_configured():
        call.session = Session(connections.of_thread())
        for name in STORING if "django_celery_results" in sys.modules else ():
            vars(task).setdefault(name, partial(call_blocking, task, name))
    call.on_start = partial(begin, task.app, call)


def begin(app: Any, call: Call) -> None:
    """Runs first in the coroutine. Where the task needs it, `sync_to_async` then uses the loop's `QueryThreads`."""
    if call.thread != threading.get_ident():
        # asgiref hides the values of another thread, such as the language that `task_prerun` has activated.
        getattr(sys.modules["asgiref.sync"], "_restore_context", id)(copy_context())  # `id` stands for doing nothing
    if call.tracer_thread is not None or call.loan is not None:
        forget_outer_threads()
    elif call.session is None:
        return
    if call.session is not None:
        follow_connections()  # patches Django, so that the session learns of new connections
        if call.shares_thread:
            call.session.leave_to_others()  # borrows only connections in a transaction; other tasks need the rest
    if (loop := asyncio.get_running_loop()) not in _threads:
        _threads[loop] = QueryThreads(bound_of(app))
    attach_again(loop)


def forget_outer_threads() -> None:
    """Keeps asgiref from running functions in the thread around an eager call, which is blocked by that call."""
    module = sys.modules["asgiref.sync"]
    if getattr(module.AsyncToSync.executors, "current", None):
        del module.AsyncToSync.executors.current
    # With any value here, a `ThreadSensitiveContext` in the coroutine starts no thread, as under `async_to_sync`.
    module.SyncToAsync.thread_sensitive_context.set(None)


def finish(call: Call) -> None:
    """Takes the connections back in the tracer's thread. After a hard limit, the coroutine may still be running."""
    if call.tracer_thread is not None:
        call.tracer_thread.close()
        if call.session is not None:
            call.session.end()
    elif call.session is not None:
        call.session.give_back(is_running=call.task is not None and not call.task.done())


def executors() -> dict[Any, Any]:
    """Where `sync_to_async` looks up the thread of a loop."""
    adapter = getattr(sys.modules.get("asgiref.sync"), "AsyncToSync", None)
    return getattr(adapter, "loop_thread_executors", {})


def attach_again(loop: asyncio.AbstractEventLoop) -> None:
    """Makes `sync_to_async` on this loop use the loop's `QueryThreads`, at first or after `detach`."""
    if loop in _threads:
        executors().setdefault(loop, _threads[loop])


def detach(loop: asyncio.AbstractEventLoop) -> None:
    """The coroutines that the app runs on this loop keep asgiref's own thread."""
    if loop in _threads:
        executors().pop(loop, None)


def forget(loop: asyncio.AbstractEventLoop) -> None:
    detach(loop)
    if threads := _threads.pop(loop, None):
        threads.close()


def call_blocking(task: Any, name: str, /, *args: Any, **kwargs: Any) -> Any:
    """Calls a method of `STORING` as if no loop ran, since Django refuses queries there. It blocks with any store."""
    method = partial(bound(task, name), *args, **kwargs)
    loop, call = asyncio._get_running_loop(), CURRENT.get(None)
    if loop is None or call is None or (call.is_eager and name != "update_state"):  # eagerly, the others run tasks
        return method()
    asyncio._set_running_loop(None)
    try:
        if call.session is None:
            return method()
        return call.session.run_on_loop(method, is_tracer=call.thread == threading.get_ident())
    finally:
        asyncio._set_running_loop(loop)


def bound(task: Any, name: str) -> Any:
    """The class's own method, bound to the task. It is looked up at each call, because a test may patch the class."""
    member = getattr_static(type(task), name)
    return member.__get__(task, type(task)) if hasattr(member, "__get__") else member
