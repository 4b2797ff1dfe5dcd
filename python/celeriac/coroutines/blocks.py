"""Gives a coroutine the state of the synchronous blocks that have created it, and have ended before it could start.

    with tenant(name):
        return function()    # only creates the coroutine

A decorator may as well run the coroutine itself, so it has to get that, and no outcome. So the state is noted when the
coroutine is created. If that comes back unawaited, it runs with the context variables and the thread-local values of
that moment. A transaction or a connection's schema cannot be entered again, so there the task fails.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar, copy_context
from inspect import iscoroutine
from types import MethodType
from typing import Any

from .database import connections
from .functions import Wrapper, is_async_def, layers
from .loans import ABSENT, put, tables_of_thread

WATCH: ContextVar[Watch | None] = ContextVar("celeriac.watch", default=None)


class Noting(Wrapper):
    """Stands for an `async def` within a synchronous decorator."""

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        if watch := current_watch():
            watch.moment = Moment(watch.task.app)
        return self.__wrapped__(*args, **kwargs)

    def __get__(self, instance: Any, owner: Any = None) -> Any:
        return self if instance is None else MethodType(self, instance)


def note_creations(function: Any) -> list[Any]:
    """Makes the synchronous layers of a function call a `Noting`. Returns the code of each `async def` below them."""
    codes = []
    for layer in map(unbound, list(layers(function))):
        if is_async_def(layer):
            if layer is unbound(function):
                return []
            codes.append(layer.__code__)
            continue
        for cell in getattr(layer, "__closure__", None) or ():
            with suppress(ValueError):  # it is empty
                if is_async_def(cell.cell_contents):
                    cell.cell_contents = Noting.around(cell.cell_contents)
        held = {**getattr(layer, "__dict__", {}), "__wrapped__": getattr(layer, "__wrapped__", None)}
        for name in [name for name, value in held.items() if is_async_def(value)]:
            with suppress(AttributeError, TypeError):  # it is read-only
                setattr(layer, name, Noting.around(held[name]))
    return codes


def unbound(function: Any) -> Any:
    return function.__func__ if type(function) is MethodType else function


class Moment:
    """A block may also push its tenant onto a stack, so the content of plain containers counts too."""

    def __init__(self, app: Any) -> None:
        self.context, self.connections = copy_context(), connections.state()
        self.variables = {variable: copied(value) for variable, value in self.context.items()}
        tables = tables_of_thread(app)
        self.tables = {id(values): (values, values.copy(), copied_all(values)) for _, values in tables}

    def restored_context(self) -> Context:
        for variable, content in self.variables.items():
            if not is_same(self.context[variable], content):
                self.context.run(variable.set, content)
        return self.context

    @contextmanager
    def restored_locals(self) -> Iterator[None]:
        before = []
        for values, then, contents in self.tables.values():
            for name in {*values, *then}:
                value, content = then.get(name, ABSENT), contents.get(name, ABSENT)
                value = value if is_same(value, content) else content
                if value is not values.get(name, ABSENT):
                    before.append((values, name, values.get(name, ABSENT)))
                    put(values, name, value)
        try:
            yield
        finally:
            for values, name, value in before:
                put(values, name, value)


class Watch:
    """Lasts for one call of a task's synchronous layers."""

    def __init__(self, task: Any) -> None:
        self.task, self.place, self.connections = task, place(), connections.state()
        #: That at which the coroutine was created, while nothing has awaited it.
        self.moment: Moment | None = None

    def take(self, value: Any, codes: list[Any]) -> Moment | None:
        """Raises if the coroutine would miss a state that the blocks have set and undone."""
        moment, self.moment = self.moment, None
        if moment is None:
            if not (iscoroutine(value) and any(value.cr_code is code for code in codes)):
                return None
            lost = "what a decorator has set"  # it keeps the function where `note_creations` cannot reach
        else:
            before, now = self.connections, connections.state()
            changed = (key for key, each in moment.connections.items() if each is not before.get(key, ABSENT))
            undone = [key for key in changed if moment.connections[key] is not now.get(key, ABSENT)]
            if not undone:
                return moment
            lost = "the {1} of the database connection {0}".format(*undone[0])
        if iscoroutine(value):
            value.close()
        raise RuntimeError(
            f"{self.task.name} would run without {lost}, because synchronous code has returned its coroutine "
            'unawaited. Make the wrapper of a decorator an async def, or set awaited_by="worker" for a __call__.'
        )


@contextmanager
def watching(task: Any) -> Iterator[Watch]:
    """The wrapper around a task's function shares the watch of that around its `__call__`."""
    if (watch := current_watch()) and watch.task is task:
        yield watch
        return
    token = WATCH.set(watch := Watch(task))
    try:
        yield watch
    finally:
        watch.place = watch.moment = None
        WATCH.reset(token)


def note_if_first(task: Any) -> None:
    """The task's function returns its coroutine to a `__call__`."""
    if (watch := current_watch()) and watch.task is task and watch.moment is None:
        watch.moment = Moment(task.app)


def current_watch() -> Watch | None:
    """A coroutine or a thread that has inherited the variable is outside the blocks."""
    watch = WATCH.get()
    return watch if watch and watch.place == place() else None


def place() -> Any:
    return threading.get_ident(), asyncio._get_running_loop()


def copied(value: Any) -> Any:
    return value.copy() if type(value) in (list, dict, set) else value


def copied_all(values: dict[str, Any]) -> dict[str, Any]:
    return {name: copied(value) for name, value in values.copy().items()}


def is_same(value: Any, content: Any) -> bool:
    """By identity, because the app's objects may not be comparable."""

    def parts(each: Any) -> list[int]:
        return [*map(id, each), *map(id, each.values() if type(each) is dict else ())]

    return value is content or parts(value.copy()) == parts(content)
