"""Finds a task's functions under their decorators."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from inspect import iscoroutinefunction
from types import FunctionType
from typing import Any

#: How many decorators are looked through.
MAX_LAYERS = 32


def function_of(task: Any) -> Any:
    """Automatic retries wrap `_orig_run`."""
    return getattr(task, "_orig_run", None) or task.run


def own_calls(task: Any) -> list[Any]:
    classes = (cls for cls in task.__class__.__mro__ if cls.__module__ != "celery.app.task")
    return [vars(cls)["__call__"] for cls in classes if "__call__" in vars(cls)]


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
                if type(cell.cell_contents) is FunctionType:
                    found.append(cell.cell_contents)


def is_async(function: Any) -> bool:
    return iscoroutinefunction(function) or (callable(function) and iscoroutinefunction(type(function).__call__))
