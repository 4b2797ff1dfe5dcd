"""Finds a task's functions under their decorators, the *layers*, and tells who awaits them: the worker or the app."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial, update_wrapper
from inspect import CO_COROUTINE, iscoroutinefunction, signature
from itertools import takewhile
from types import FunctionType, MethodType
from typing import Any

from celery.exceptions import ImproperlyConfigured

from ..compat.own_settings import own_setting

WORKER, APP = "worker", "app"
#: Packages whose wrappers and hooks do not block, run no coroutine, and keep no thread-local state.
HARMLESS = frozenset(("celeriac", "celery", "ddtrace", "django_structlog", "opentelemetry", "sentry_sdk"))
#: The modules of Celery's wrappers for automatic retries and for pydantic, within which the worker awaits.
RETRYING, VALIDATING = "celery.app.autoretry", "celery.app.base"
#: How many decorators are looked through.
MAX_LAYERS = 32
#: Each running pool adds a function that may run a coroutine's `Call`. If none returns true, this thread's loop does.
WAITERS: list[Callable[[Any], bool]] = []


class Proxy:
    """The base of what `blocks.py` puts into a decorator in place of its function. `layers` looks through it."""


class Wrapper(partial):  # type: ignore[type-arg]
    """The base of the worker's wrappers. It is a `partial`, so `iscoroutinefunction` still finds the `async def`."""

    __slots__ = ()

    @classmethod
    def around(cls, function: Any) -> Any:
        self = cls(function.__func__, function.__self__) if type(function) is MethodType else cls(function)
        update_wrapper(self, function)
        if type(function) is MethodType and sys.version_info < (3, 12):  # `signature` would unwrap it, and show `self`
            with suppress(TypeError, ValueError):
                vars(self)["__signature__"] = signature(function)
        return self

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("__wrapped__"), name)


def awaited_by(task: Any) -> str | None:
    """Who awaits the task's coroutine, if the app has said so."""
    name, value = f"{task.name}: awaited_by", getattr(task, "awaited_by", None)
    if value is None and not task.name.startswith("celery."):  # the setting does not apply to Celery's built-in tasks
        name, value = "celeriac_awaited_by", own_setting(task.app, "celeriac_awaited_by")
    if value not in (None, WORKER, APP):
        raise ImproperlyConfigured(f'{name} must be "worker" or "app", not {value!r}')
    return value


def awaiter_of(task: Any) -> str:
    """Who awaits the task's coroutine. Without `awaited_by`, the app does if it has synchronous code around it."""
    return awaited_by(task) or (APP if has_synchronous_call(task) or has_own_run(task) else WORKER)


def is_coroutine_task(task: Any) -> bool:
    """Whether the worker is known to await it. Without the option, a synchronous decorator may run the coroutine."""
    if declared := awaited_by(task):
        return declared == WORKER and has_coroutine(task)
    for layer in (*layers(*own_calls(task)), *layers(function_of(task))):
        if is_async(layer):
            return not has_own_run(task)
        if is_apps_wrapper(layer):
            return False
    return False


def has_own_run(task: Any) -> bool:
    """Whether the app has put synchronous code around Celery's wrapper for automatic retries or for pydantic."""

    def above(function: Any, module: str) -> list[Any]:
        return list(takewhile(lambda layer: module_of(layer) != module, layers(function)))

    outer = above(task.run, RETRYING) if hasattr(task, "_orig_run") else []
    if VALIDATING in map(module_of, layers(function_of(task))):
        outer += above(function_of(task), VALIDATING)
    return any(map(is_apps_wrapper, outer))


def is_apps_wrapper(layer: Any) -> bool:
    return not is_async(layer) and module_of(layer).partition(".")[0] not in HARMLESS


def module_of(function: Any) -> str:
    """The module that defines it. Its `__module__` may differ, because `functools.wraps` replaces that."""
    return str(getattr(function, "__globals__", {}).get("__name__"))


def function_of(task: Any) -> Any:
    """The task's function. With `autoretry_for`, `run` is Celery's wrapper, and `_orig_run` is the function."""
    return getattr(task, "_orig_run", None) or task.run


def own_calls(task: Any) -> list[Any]:
    classes = (cls for cls in task.__class__.__mro__ if cls.__module__ != "celery.app.task")
    return [vars(cls)["__call__"] for cls in classes if "__call__" in vars(cls)]


def has_synchronous_call(task: Any) -> bool:
    """Whether the app's outermost `__call__` is a plain `def`. That of `resumable=True` is not the app's."""
    packages = ("celery.", "celeriac.")
    calls = [call for call in own_calls(task) if not getattr(call, "__module__", "").startswith(packages)]
    return bool(calls) and not is_async(calls[0])


def has_coroutine(task: Any) -> bool:
    return any(map(is_async, layers(function_of(task), *own_calls(task))))


def layers(*functions: Any) -> Iterator[Any]:
    """These, and what they decorate. A decorator without `functools.wraps` has that in its closure."""
    found = list(functions)
    for function, _ in zip(found, range(MAX_LAYERS)):
        yield function
        if (inner := getattr(function, "__wrapped__", None)) is not None:
            found.append(inner)
            continue
        for cell in getattr(function, "__closure__", None) or ():
            with suppress(ValueError):  # it is empty
                if issubclass(type(cell.cell_contents), (FunctionType, Proxy, Wrapper)):
                    found.append(cell.cell_contents)


def is_async_def(value: Any) -> bool:
    """Stricter than `iscoroutinefunction`, which also accepts a synchronous proxy, such as a decorator of wrapt."""
    return type(value) is FunctionType and bool(value.__code__.co_flags & CO_COROUTINE)


def is_async(function: Any) -> bool:
    return iscoroutinefunction(function) or (callable(function) and iscoroutinefunction(function.__class__.__call__))
