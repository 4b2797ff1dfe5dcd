"""Wraps the methods of the result backend that a task's run calls, and chooses how each meets an outage."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from celery import states
from kombu.exceptions import EncodeError

from ..compat import installed, policy
from ..compat.patch import replace_once
from ..compat.private_names import HELD_RESULTS
from .outage import OUTAGE, has_current
from .reachability import can_be_asked

#: The states that the tracer stores. Any other comes from the task's own `update_state`.
TRACERS_STATES = states.READY_STATES | {states.STARTED, states.RETRY}


def install(backend: Any) -> bool:
    """Returns whether the guard applies to this backend."""
    rules = policy.of(backend.app)
    if not (rules.holds_results and can_be_asked(backend)) or installed.lacks(HELD_RESULTS):
        return False
    OUTAGE.lets_tasks_wait = rules.tasks_wait_for_store
    wrap(type(backend), "store_result", store_result)
    wrap(type(backend), "on_chord_part_return", count_part)
    for name in ("save_group", "set_chord_size", "on_task_call"):
        wrap(type(backend), name, OUTAGE.ask)
    return True


def wrap(cls: type, name: str, guard: Callable[[Any, partial[Any]], Any]) -> None:
    """Within a task, the guard gets the backend and the original call."""

    def method(backend: Any, *args: Any, **kwargs: Any) -> Any:
        if not has_current():
            return original(backend, *args, **kwargs)
        return guard(backend, partial(original, backend, *args, **kwargs))

    method.__name__ = name
    original = replace_once(cls, method)


def store_result(backend: Any, call: partial[Any]) -> Any:
    given = dict(zip(("self", "task_id", "result", "state"), call.args), **call.keywords)
    if given.get("state") not in TRACERS_STATES:
        # The task may retry on the error, which is safer than a result in memory.
        return OUTAGE.ask(backend, call)
    # Of a task's states that are not final, only the last one is held.
    key = None if given["state"] in states.READY_STATES else str(given.get("task_id"))
    return OUTAGE.write(backend, call, given.get("result"), partial(store_later, backend, call, given), key)


def store_later(backend: Any, call: partial[Any], given: dict[str, Any]) -> None:
    """Stores a held state. Its tracer has ended, so this also fails a task whose result cannot be encoded."""
    task_id, state = given.get("task_id"), given["state"]
    is_final = state in states.READY_STATES
    if not is_final and backend.get_task_meta(task_id, cache=False)["status"] in states.READY_STATES:
        return  # a retry has ended on another worker meanwhile
    try:
        call()
    except EncodeError as error:
        if state != states.SUCCESS:
            raise
        backend.mark_as_failure(task_id, error, request=given.get("request"))


def count_part(backend: Any, call: partial[Any]) -> Any:
    """Only Redis counts the parts of a chord in a way that can be repeated."""
    is_repeatable = getattr(backend, "_chord_zset", False)
    return OUTAGE.write(backend, call, None) if is_repeatable else OUTAGE.write_once(backend, call)
