"""Tells whether the worker will await a task."""

from __future__ import annotations

from typing import Any

from .functions import WORKER, awaited_by, function_of, has_coroutine, is_async, layers, own_calls


def is_coroutine_task(task: Any) -> bool:
    """Whether it is an `async def` that no decorator or base class seems to run. Only a call shows this for certain."""
    if declared := awaited_by(task):
        return declared == WORKER and has_coroutine(task)
    outer: list[Any] = []
    for layer in (*layers(*own_calls(task)), *layers(function_of(task))):
        if is_async(layer):
            from .callers import may_run_coroutines

            return not any(may_run_coroutines(each, task) for each in outer)
        outer.append(layer)
    return False
