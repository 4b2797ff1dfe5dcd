"""The one wrapper around each method by which a task writes to the result store.

A write passes up to three guards, from the outside in. Each makes the call first, and acts only on its error.

| guard | acts when |
|---|---|
| `outage.py` | the store is unreachable |
| `full.py` | the store is the broker too, and is full |
| `drops.py` | a replica refuses a state, or a result is not stored |

A plain success in Redis needs none of them, unless its first attempt fails (`fast/redis_results.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from celery import states
from kombu.exceptions import EncodeError

from ..compat.patch import replace_once
from . import chords, drops, full
from .outage import OUTAGE, Call, has_current
from .reachability import can_be_asked

#: The states that the tracer stores. Any other comes from the task's own `update_state`.
TRACERS_STATES = states.READY_STATES | {states.STARTED, states.RETRY}


def install(backend: Any) -> None:
    chords.install(backend)  # it mends the library's own methods, so it lies beneath the guards
    for name, guard in GUARDS.items():
        if hasattr(backend, name):
            wrap(type(backend), name, guard)


def wrap(cls: type, name: str, guard: Callable[[Any, partial[Any]], Any]) -> None:
    """The guard gets the backend and the original call."""

    def method(backend: Any, *args: Any, **kwargs: Any) -> Any:
        return guard(backend, partial(original, backend, *args, **kwargs))

    method.__name__ = name
    original = replace_once(cls, method)


def store_result(backend: Any, call: partial[Any]) -> Any:
    given: dict[str, Any] = dict(zip(("self", "task_id", "result", "state"), call.args), **call.keywords)
    task_id, result, state = given.get("task_id"), given.get("result"), given.get("state")
    write = partial(full.wait_for_room, backend, partial(drops.store, backend, call, task_id, state, result))
    if not is_for_task(backend):
        return write()
    if state not in TRACERS_STATES:
        # The task may retry on the error, which is safer than a result in memory.
        return OUTAGE.ask(backend, write)
    # Of a task's states that are not final, only the last one is held.
    key = None if state in states.READY_STATES else str(task_id)
    return OUTAGE.write(backend, write, result, partial(store_later, backend, write, given), key)


def store_later(backend: Any, write: Call, given: dict[str, Any]) -> None:
    """Stores a held state. Its tracer has ended, so this also fails a task whose result cannot be encoded."""
    task_id, state = given.get("task_id"), given["state"]
    is_final = state in states.READY_STATES
    if not is_final and backend.get_task_meta(task_id, cache=False)["status"] in states.READY_STATES:
        return  # a retry has ended on another worker meanwhile
    try:
        write()
    except EncodeError as error:
        if state != states.SUCCESS:
            raise
        backend.mark_as_failure(task_id, error, request=given.get("request"))


def count_part(backend: Any, call: Call) -> Any:
    write = partial(full.wait_for_room, backend, call)
    if not is_for_task(backend):
        return write()
    # Only Redis counts the parts of a chord in a way that can be repeated.
    is_repeatable = getattr(backend, "_chord_zset", False)
    return OUTAGE.write(backend, write, None) if is_repeatable else OUTAGE.write_once(backend, write)


def prepare_call(backend: Any, call: Call) -> Any:
    """A task sends others, and cannot go on without this write."""
    write = partial(full.wait_for_room, backend, call)
    return OUTAGE.ask(backend, write) if OUTAGE.lets_tasks_wait and is_for_task(backend) else write()


def is_for_task(backend: Any) -> bool:
    return has_current() and can_be_asked(backend)


GUARDS: dict[str, Callable[[Any, partial[Any]], Any]] = {
    "store_result": store_result,
    "on_chord_part_return": count_part,
    "save_group": prepare_call,
    "set_chord_size": prepare_call,
    "on_task_call": prepare_call,
}
