"""Runs a coroutine in the state, such as a tenant, that a synchronous decorator had set while it created the coroutine.

    with tenant(name):
        return function()    # only creates the coroutine

1. Python reports no creation of a coroutine. So `note_creations` gives each decorator a `Noting` for its `function`.
2. The worker calls the decorators within a `Watch`, and the `Noting` leaves a `Snapshot` of the state there.
3. If a coroutine comes back unawaited, the worker runs it in that state. A decorator may as well run it itself.

Under an `async def` decorator, the coroutine is created after the watch has ended, so `with_variables` does step 3.
A function that step 1 cannot reach runs as it is.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar, copy_context
from functools import partial
from inspect import iscoroutine
from types import FunctionType, MethodType
from typing import Any

from .call import CURRENT
from .database import connections
from .functions import Proxy, is_async_def, layers
from .loans import ABSENT, put, tables_of_thread

WATCH: ContextVar[Watch | None] = ContextVar("celeriac.watch", default=None)


class Noting(Proxy):
    """Stands for a coroutine function, and notes the state at each call. Only `is` and `type` tell the two apart."""

    def __init__(self, function: Any) -> None:
        object.__setattr__(self, "function", function)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        coroutine = target(self)(*args, **kwargs)
        if watch := current_watch():
            watch.snapshot = Snapshot(watch.task.app)
        elif (call := CURRENT.get(None)) and (first := call.first_context) and asyncio._get_running_loop():
            # A running coroutine creates it. `first` has the context variables from before the task set any.
            now = copy_context().items()
            changed = {each: value for each, value in now if value is not first.get(each, ABSENT)}
            return with_variables(changed, coroutine) if changed else coroutine
        return coroutine

    def __getattribute__(self, name: str) -> Any:
        return partial(Noting.__call__, self) if name == "__call__" else getattr(target(self), name)

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(target(self), name, value)

    def __eq__(self, other: object) -> bool:
        return bool(target(self) == other)

    def __hash__(self) -> int:
        return hash(target(self))

    def __get__(self, instance: Any, owner: Any = None) -> Any:
        return self if instance is None else MethodType(self, instance)


def target(noting: Noting) -> Any:
    return object.__getattribute__(noting, "function")


def note_creations(function: Any) -> bool:
    """Gives each synchronous decorator around a coroutine function a `Noting`. Returns whether there is any."""
    if creates_coroutine(function) and not hasattr(function, "__wrapped__"):  # it has no decorator
        return False
    # `layers` yields the function and all that it decorates.
    found = [unbound(layer) for layer in layers(function) if type(layer) is not Noting]
    decorators = [layer for layer in found if not creates_coroutine(layer)]
    return sum(map(give_proxies, decorators)) > 0


def give_proxies(decorator: Any) -> bool:
    """Replaces the coroutine functions in a decorator's closure and attributes. Returns whether it has a `Noting`."""
    wrapped, has_proxy = getattr(decorator, "__wrapped__", None), False
    places = [(cell, "cell_contents") for cell in getattr(decorator, "__closure__", None) or ()]
    places += [(decorator, name) for name in {*getattr(decorator, "__dict__", ()), "__wrapped__"}]
    for holder, name in places:
        with suppress(ValueError, AttributeError, TypeError):  # the place is empty or read-only
            value = getattr(holder, name)
            # Another callable object may be anything, such as a client.
            if creates_coroutine(value) and (value is wrapped or type(value) in (FunctionType, MethodType, partial)):
                setattr(holder, name, Noting(value))
            has_proxy |= type(getattr(holder, name)) is Noting
    return has_proxy


def creates_coroutine(value: Any) -> bool:
    """Whether it is an `async def`, or a method, a partial or a callable object that calls one directly."""
    if type(value) is partial:
        return creates_coroutine(value.func)
    return is_async_def(unbound(value)) or (callable(value) and is_async_def(type(value).__call__))


def unbound(function: Any) -> Any:
    return function.__func__ if type(function) is MethodType else function


async def with_variables(variables: dict[ContextVar[Any], Any], coroutine: Any) -> Any:
    """Awaits it with these context variables. Thread-local values cannot be set, as other coroutines would see them."""
    tokens = [each.set(value) for each, value in variables.items() if each.get(ABSENT) is not value]
    try:
        return await coroutine
    finally:
        with suppress(ValueError):  # the garbage collector closes it in another context
            for token in tokens:
                token.var.reset(token)


class Saved:
    """One value. A block may push its tenant onto a stack and pop it, so a list, a dict or a set is copied too."""

    def __init__(self, value: Any) -> None:
        self.value = value
        self.copy = value.copy() if type(value) in (list, dict, set) else value

    def as_it_was(self) -> Any:
        """The app's own object, unless its content has changed."""
        is_unchanged = self.copy is self.value or identities(self.value.copy()) == identities(self.copy)
        return self.value if is_unchanged else self.copy


def identities(container: Any) -> list[int]:
    """The app's objects may not be comparable."""
    return [*map(id, container), *map(id, container.values() if type(container) is dict else ())]


class Snapshot:
    """The context variables, the thread-local values and the state of Django's connections at one moment."""

    def __init__(self, app: Any) -> None:
        self.context, self.connections = copy_context(), connections.state()
        self.variables = {variable: Saved(value) for variable, value in self.context.items()}
        self.locals = [
            (values, {name: Saved(value) for name, value in values.copy().items()})
            for _, values in tables_of_thread(app)
        ]

    def run(self, function: Any, *args: Any) -> Any:
        """Calls the function with the saved variables and thread-local values, and then restores the current ones."""
        for variable, saved in self.variables.items():
            self.context.run(variable.set, saved.as_it_was())
        replaced = []
        for values, saved_values in self.locals:
            for name in {*values, *saved_values}:
                then = saved_values[name].as_it_was() if name in saved_values else ABSENT
                if then is not (now := values.get(name, ABSENT)):
                    replaced.append((values, name, now))
                    put(values, name, then)
        try:
            return self.context.run(function, *args)
        finally:
            for values, name, now in replaced:
                put(values, name, now)


class Watch:
    """Lasts for one call of a task's synchronous decorators."""

    def __init__(self, task: Any) -> None:
        self.task, self.place, self.connections = task, place(), connections.state()  # `place`: the thread and loop
        #: From the creation of the coroutine, while nothing has awaited that.
        self.snapshot: Snapshot | None = None

    def take(self, awaitable: Any) -> Snapshot | None:
        """Returns the snapshot. Raises if it has a transaction or schema that the decorator has entered and left."""
        snapshot, self.snapshot = self.snapshot, None
        if snapshot is None:
            return None
        before, after = self.connections, connections.state()
        for (alias, name), within in snapshot.connections.items():
            if within is not before.get((alias, name), ABSENT) and within is not after.get((alias, name), ABSENT):
                if iscoroutine(awaitable):
                    awaitable.close()
                raise RuntimeError(
                    f"{self.task.name} would run without the {name} of the database connection {alias}, because "
                    "a synchronous decorator has returned its coroutine unawaited. Make its wrapper an async def."
                )
        return snapshot


@contextmanager
def watching(task: Any) -> Iterator[Watch]:
    token = WATCH.set(watch := Watch(task))
    try:
        yield watch
    finally:
        watch.place = watch.snapshot = None
        WATCH.reset(token)


def current_watch() -> Watch | None:
    """The watch of this thread and loop. Code that has only inherited the variable runs outside the decorator."""
    watch = WATCH.get()
    return watch if watch and watch.place == place() else None


def place() -> Any:
    return threading.get_ident(), asyncio._get_running_loop()
