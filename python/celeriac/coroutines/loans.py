"""Shows the `threading.local` values of a task's tracer, such as its tenant, to code that runs in another thread.

The *tracer* is Celery's synchronous code around the task, and its thread is the *owner* of the values. A *borrower* is
the thread of a shared loop, or one that runs a function of `sync_to_async` in place of the tracer's thread. The
borrower serves other tasks too. So for each step of the coroutine, and for each function, `Loan.run`

1. puts the task's values in place of the thread's own,
2. runs the code, and copies its changes to the task's values,
3. gives the thread its own values back.

A name belongs to the task once its tracer has had it, even after a `del`. All other names stay the thread's, because
libraries keep their connections there.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from typing import Any

from celery import _state

from . import database, thread_locals
from .call import CURRENT, Call
from .hooks import app_hook

#: The values that a thread has in one `threading.local`, by their names.
Values = dict[str, Any]

ABSENT: Any = object()


class Table:
    """What a task has in one `threading.local`."""

    def __init__(self, local: Any, values: Values) -> None:
        self.local, self.values, self.names = local, values, set(values)


class Borrowed:
    """One name of a task while a thread has it. `own` is that thread's dictionary in the same `threading.local`."""

    def __init__(self, table: Table, own: Values, name: str) -> None:
        self.table, self.own, self.name, self.hidden = table, own, name, own.get(name, ABSENT)
        value = table.values.get(name, ABSENT)
        self.is_withheld = is_bound_to_thread(value)  # the borrower opens its own loop or SQLite connection
        self.shown = ABSENT if self.is_withheld else value
        put(own, name, self.shown)

    def pass_change(self) -> None:
        """Copies a value that the borrower has changed, such as the tenant, to the task's values."""
        value = self.own.get(self.name, ABSENT)
        if value is not self.shown and not self.is_withheld and not is_bound_to_thread(value):
            put(self.table.values, self.name, value)
            self.shown = value

    def give_back(self) -> None:
        self.pass_change()
        put(self.own, self.name, self.hidden)


class Loan:
    """The tracer creates it, and its thread is the owner."""

    def __init__(self, task: Any) -> None:
        self.app, self.owner = task.app, threading.get_ident()
        #: By the identity of their `threading.local`.
        self.tables: dict[int, Table] = {}
        #: The names that each thread is borrowing at the moment, by its id.
        self.borrowed: dict[int, list[Borrowed]] = {}
        #: Why the app's code must not run in another thread.
        self.refusal: str | None = None
        # `can_lend`: this Python's layout of locals is known. A hook is the app's synchronous code around the task.
        if not thread_locals.can_lend() and app_hook(task):
            self.refusal = f"This Python cannot show the thread-local values of the hooks of {task.name} to a thread"
        self.update()

    def run(self, function: Callable[..., Any], *args: Any) -> Any:
        """In the borrowing thread."""
        if self.refusal:
            raise RuntimeError(self.refusal)
        borrowed: list[Borrowed] = []
        for table in self.tables.copy().values():
            table.names.update(table.values.copy())  # a function in the owner's thread may have set more
            if table.names:
                with suppress(Exception):  # a subclass's `__init__` runs here; the app's own access gets its error
                    own = thread_locals.values_of(table.local)
                    borrowed += [Borrowed(table, own, name) for name in table.names.copy()]
        self.borrowed[threading.get_ident()] = borrowed
        try:
            return function(*args)
        finally:
            del self.borrowed[threading.get_ident()]
            for each in borrowed:
                each.give_back()

    def update(self) -> None:
        """Brings the task's values up to date with the calling thread, before a function gets them in another."""
        if threading.get_ident() == self.owner:
            for local, values in tables_of_thread(self.app):
                self.tables.setdefault(id(local), Table(local, values))
        for each in self.borrowed.get(threading.get_ident(), ()):
            each.pass_change()

    def detach(self) -> None:
        """The owner goes on with other tasks, so code that still runs works on a copy of this one's values."""
        for table in self.tables.values():
            table.values = table.values.copy()


def lend_to_loop(call: Call, loop: Any) -> None:
    """Patches `call_soon`, which schedules every step of an asyncio task, so that each runs within its call's loan."""
    if call.loan.refusal:
        raise RuntimeError(call.loan.refusal)
    if getattr(loop, "celeriac_lends", False):
        return
    original = loop.call_soon

    def call_soon(callback: Callable[..., Any], *args: Any, context: Context | None = None) -> Any:
        call = CURRENT.get(None) if context is None else context.get(CURRENT)
        if call is None or call.loan is None:
            return original(callback, *args, context=context)
        return original(step, call, callback, *args, context=context)

    loop.call_soon, loop.celeriac_lends = call_soon, True


def step(call: Call, callback: Callable[..., Any], *args: Any) -> None:
    """Runs one step, with the loan only while the coroutine lives. Later, a background task may serve other tenants."""
    # `call.task` is asyncio's task for the coroutine. In `call.thread`, the owner, the values are in place already.
    if call.task is None or call.task.done() or threading.get_ident() == call.thread:
        callback(*args)
    else:
        call.loan.run(callback, *args)


def tables_of_thread(app: Any) -> list[tuple[Any, Values]]:
    """This thread's locals and their values, except those that Celery, Django, asgiref and asyncio need per thread."""
    if not thread_locals.can_lend():
        return []
    withheld = [_state._tls, app._local, *database.thread_bound()]
    if asgiref := sys.modules.get("asgiref.sync"):
        withheld.append(asgiref.SyncToAsync.threadlocal)
    skipped = set(map(id, withheld))
    used = (each for each in thread_locals.used() if id(each) not in skipped)
    return [(each, thread_locals.values_of(each)) for each in used if type(each).__module__ != "asyncio.events"]


def is_bound_to_thread(value: Any) -> bool:
    connection = getattr(sys.modules.get("sqlite3"), "Connection", ())
    return issubclass(type(value), (asyncio.AbstractEventLoop, connection))  # `isinstance` would load a lazy object


def put(values: Values, name: str, value: Any) -> None:
    if value is ABSENT:
        values.pop(name, None)
    else:
        values[name] = value
