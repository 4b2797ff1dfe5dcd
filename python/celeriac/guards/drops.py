"""Counts the results that the store does not take, with any `celeriac_delivery` and in any pool.

The health checks read the count (`crates/python/src/host/worker_page.rs`), and the next result that is stored ends it.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic_ns
from typing import Any
from zlib import crc32

from celery import states

from ..messenger import worker_page
from ..messenger.worker_page import DROPPED, DROPPED_TASK, DROPS, HAS_STORED, REFUSED
from . import reachability


def store(backend: Any, call: Callable[[], Any], task_id: Any, state: Any) -> Any:
    try:
        answer = reachability.on_primary(backend, call)
    except Exception as error:
        if state in states.READY_STATES:
            note_drop(task_id, error)
        raise
    if state in states.READY_STATES:
        note_stored()
    return answer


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
