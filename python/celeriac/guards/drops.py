"""Repeats a write that a replica has refused, and counts the results that are not stored.

It works with any `celeriac_delivery` and in any pool. The write is repeated once, on a new connection. The health
checks read the count (`crates/python/src/host/worker_page.rs`), and the next result that is stored ends it.
"""

from __future__ import annotations

from time import monotonic_ns
from typing import Any
from zlib import crc32

from celery import states

from ..compat.patch import replace_once
from ..messenger import worker_page
from ..messenger.worker_page import DROPPED, DROPPED_TASK, DROPS, HAS_STORED, REFUSED
from . import reachability


def install(backend: Any) -> None:
    """It has to come before the guard of outages, which hides the errors."""

    def store_result(backend: Any, *args: Any, **kwargs: Any) -> Any:
        is_final = (args[2] if len(args) > 2 else kwargs.get("state")) in states.READY_STATES
        try:
            answer = store_on_primary(backend, args, kwargs)
        except Exception as error:
            if is_final:
                note_drop(args[0] if args else kwargs.get("task_id"), error)
            raise
        if is_final:
            note_stored()
        return answer

    def store_on_primary(backend: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        try:
            return original(backend, *args, **kwargs)
        except Exception as error:
            may_have_failed_over = reachability.is_from_replica(error) or reachability.is_moved(error)
            if not may_have_failed_over or reachability.is_in_transaction(backend):
                raise
        reachability.leave_database(backend)
        return original(backend, *args, **kwargs)

    original = replace_once(type(backend), store_result)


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
