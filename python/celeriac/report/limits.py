"""The limits of a task for the whole cluster. `crates/limits` checks them, and makes the keys."""

from __future__ import annotations

import inspect
from datetime import timedelta
from difflib import get_close_matches
from functools import cache
from typing import Any

from .values import Notes, rate

#: Each limit, and the option with the template of its key.
KEYS = {"concurrency_limit": "concurrency_key", "global_rate_limit": "global_rate_key", "unique": "unique_key"}
OPTIONS = (*KEYS, *KEYS.values(), "unique_period")


def limit_facts(task: Any, notes: Notes) -> dict[str, Any] | None:
    """An annotation of all tasks does not reach Celery's own, which have other parameters."""
    if task.name.startswith("celery.") and task.__module__.startswith("celery."):
        return None
    for name in {*vars(type(task)), *vars(task)}:
        if meant := resembles(name):
            notes.append(f"task {task.name}: {name} has no effect; did you mean {meant}?")
    values = {name: value for name in OPTIONS if (value := getattr(task, name, None)) is not None}
    for limit, key in (*KEYS.items(), ("unique", "unique_period")):
        if key in values and not hasattr(task, limit):
            notes.append(f"task {task.name}: {key} has no effect without {limit}")
    if values.keys().isdisjoint(KEYS):
        return None
    if "global_rate_limit" in values:
        values["global_rate_limit"] = rate(f"task {task.name}: global_rate_limit", values["global_rate_limit"], notes)
    if isinstance(values.get("unique_period"), timedelta):
        values["unique_period"] = values["unique_period"].total_seconds()
    return {"values": values, **parameters_of(task)}


@cache
def resembles(name: str) -> str | None:
    """Celery accepts any option, so a misspelt limit would pass silently."""
    return None if name in OPTIONS else next(iter(get_close_matches(name, OPTIONS, 1, 0.9)), None)


def parameters_of(task: Any) -> dict[str, Any]:
    try:
        parameters = list(inspect.signature(task.run).parameters.values())
    except (TypeError, ValueError):
        return {"names": [], "defaults": {}, "positional": 0, "has_args": True, "has_kwargs": True}
    named = [one for one in parameters if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)]
    return {
        "names": [one.name for one in named],
        "defaults": {one.name: one.default for one in named if isinstance(one.default, (str, int, float, type(None)))},
        "positional": sum(one.kind != one.KEYWORD_ONLY for one in named),
        "has_args": any(one.kind == one.VAR_POSITIONAL for one in parameters),
        "has_kwargs": any(one.kind == one.VAR_KEYWORD for one in parameters),
    }
