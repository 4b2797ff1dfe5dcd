"""Repeats a write that a replica has refused, and counts the results that are not stored.

It works with any `celeriac_delivery` and in any pool. The write is repeated once, on a new connection. The health
checks read the count (`crates/python/src/host/worker_page.rs`), and the next result that is stored ends it.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic_ns
from typing import Any
from zlib import crc32

from celery import states

from ..compat.patch import package_of
from ..messenger import worker_page
from ..messenger.worker_page import DROPPED, DROPPED_TASK, DROPS, HAS_STORED, REFUSED
from . import reachability


class SuccessRefused(Exception):
    """A replica of Redis has refused the success of a task, which then ends without a state.

    Celery tries to store that refusal as the task's failure, but its connections stay with the replica. A new
    connection might store it, and errbacks would run for a task that has succeeded.
    """


def store(backend: Any, call: Callable[[], Any], task_id: Any, state: Any, result: Any) -> Any:
    # The main process has only the name of a child's exception.
    is_refusal = type(result).__name__ == SuccessRefused.__name__ and package_of(result) == "celeriac"
    if state == states.FAILURE and (is_refusal or hasattr(result, "celeriac_refuses_success")):
        raise SuccessRefused("the result store is a replica")
    try:
        answer = on_primary(backend, call)
    except Exception as error:
        if state == states.SUCCESS and package_of(error) == "redis" and reachability.is_from_replica(error):
            vars(error)["celeriac_refuses_success"] = True
        if state in states.READY_STATES:
            note_drop(task_id, error)
        raise
    if state in states.READY_STATES:
        note_stored()
    return answer


def on_primary(backend: Any, call: Callable[[], Any]) -> Any:
    try:
        return call()
    except Exception as error:
        may_have_failed_over = reachability.is_from_replica(error) or reachability.is_moved(error)
        if not may_have_failed_over or reachability.is_in_transaction(backend):
            raise
    reachability.leave_database(backend)
    return call()


def note_stored() -> None:
    fields = worker_page.fields
    fields[DROPS], fields[HAS_STORED] = 0, 1


def note_drop(task_id: Any, error: Exception) -> None:
    """A task counts once, although Celery makes three attempts.

    A refusal asks for a restart. A worker that has never stored a result shows that another one would not help.
    """
    fields, now, task = worker_page.fields, monotonic_ns(), crc32(ascii(task_id).encode())
    if not fields[HAS_STORED] or reachability.is_unreachable(error) or reachability.is_overloaded(error):
        fields[REFUSED] = 0
    elif not (fields[DROPS] and fields[REFUSED]):
        fields[REFUSED] = now
    is_new = not fields[DROPS] or fields[DROPPED_TASK] != task
    fields[DROPPED], fields[DROPPED_TASK] = now, task
    fields[DROPS] += is_new
