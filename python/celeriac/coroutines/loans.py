"""Shows the `threading.local` values of a task's tracer, such as its tenant, to code that runs in another thread.

That is the coroutine on a shared loop, and a function of `sync_to_async` that cannot have the tracer's thread. The
borrowing thread serves other tasks too, so it has the values for one step or one function, and then its own again.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from contextvars import Context
from typing import Any

from celery import _state

from . import database, thread_locals
from .call import CURRENT, Call
from .hooks import app_hook

#: The values that a thread has in one `threading.local`, by their names.
Values = dict[str, Any]

ABSENT: Any = object()


class Loan:
    """The tracer creates it."""

    def __init__(self, task: Any) -> None:
        self.app, self.owner = task.app, threading.get_ident()
        self.tables = tables_of_thread(self.app)
        #: Why the app's code must not run in another thread.
        self.refusal: str | None = None
        if not thread_locals.can_lend() and app_hook(task):
            self.refusal = f"This Python cannot show the thread-local values of the hooks of {task.name} to a thread"
        #: What each borrowing thread has got, by the owner's values, the thread's values and the name.
        self.lent: dict[int, list[tuple[Values, Values, str, Any]]] = {}

    def run(self, function: Callable[..., Any], *args: Any) -> Any:
        """In the borrowing thread."""
        if self.refusal:
            raise RuntimeError(self.refusal)
        before, lent = [], []
        for local, values in self.tables:
            if shown := values.copy():
                try:
                    own = thread_locals.values_of(local)
                except Exception:  # the `__init__` of a subclass, which the app's own access meets too
                    continue
                for name, value in shown.items():
                    before.append((own, name, own.get(name, ABSENT)))
                    if is_bound_to_thread(value):  # the borrower opens one for the tenant that it sees
                        own.pop(name, None)
                    else:
                        own[name] = value
                        lent.append((values, own, name, value))
        self.lent[threading.get_ident()] = lent
        try:
            return function(*args)
        finally:
            self.pass_changes()
            del self.lent[threading.get_ident()]
            for own, name, value in before:
                put(own, name, value)

    def pass_changes(self) -> None:
        """A borrower that chooses another tenant does so for the whole task."""
        lent = self.lent.get(threading.get_ident(), [])
        for index, (values, own, name, value) in enumerate(lent):
            if (new := own.get(name, ABSENT)) is not value and not is_bound_to_thread(new):
                put(values, name, new)
                lent[index] = values, own, name, new

    def update(self) -> None:
        """In the loop's thread, before a function gets what the coroutine has set."""
        if threading.get_ident() == self.owner:
            self.tables = tables_of_thread(self.app)
        self.pass_changes()

    def detach(self) -> None:
        """The owner goes on with other tasks. Code that still runs keeps this one's values, and changes no others."""
        self.tables = [(local, values.copy()) for local, values in self.tables if values]
        for lent in self.lent.copy().values():
            lent.clear()


def lend_to_loop(call: Call, loop: Any) -> None:
    """Each step of a task of asyncio passes `call_soon`, also those of the tasks that the coroutine starts."""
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
    """A background task that outlives the coroutine may serve other tenants."""
    if call.task is None or call.task.done() or threading.get_ident() == call.thread:
        callback(*args)
    else:
        call.loan.run(callback, *args)


def tables_of_thread(app: Any) -> list[tuple[Any, Values]]:
    """Without the values with which Celery, Django, asgiref and asyncio tell threads apart."""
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
