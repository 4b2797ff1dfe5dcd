"""Owns `mark_as_done`, and stores a plain success in Redis without the layers in between.

An outage, a refusal or an odd value takes Celery's way, through the guards (`guards/backend.py`).
"""

from __future__ import annotations

import sys
from typing import Any

from celery.app.task import Context
from celery.backends.redis import RedisBackend
from celery.states import SUCCESS

from ..compat.patch import replace
from ..guards import ending
from ..messenger import worker_page
from . import redis_chords, redis_states, redis_values
from .deferred import Deferred
from .path import FastPath
from .redis_script import LARGE, REPLACES_NO_SUCCESS, STORED

#: The methods that only a plain success bypasses. Pools of greenlets replace the first on each task's backend.
BYPASSED = frozenset(("store_result", "_store_result", "on_chord_part_return"))

#: Only a process that runs one task after the other defers results.
deferred: Deferred | None = None


def install(backend: Any, path: FastPath) -> None:
    def mark_as_done(
        backend: Any, task_id: Any, result: Any, request: Any = None, store_result: Any = True, state: str = SUCCESS
    ) -> None:
        is_result = store_result and state == SUCCESS and type(request) is Context and not request.ignore_result
        if (end := ending.CURRENT.get()) and (end.confirms_first or end.writes):
            end.confirm()
            is_result = is_result and not end.writes  # it would overtake them
        # A task that calls this itself may read the result next. The frame in between is that of `replace`.
        is_of_tracer = is_result and sys._getframe(2).f_code.co_name == "trace_task"
        pending = deferred if is_of_tracer and deferred and deferred.backend is backend else None
        value = None
        if pending and pending.rules.allow(request):
            value = redis_values.of_success(backend, task_id, result, request)
            if value and pending.send(value, result, request):
                return
        if pending:
            pending.pipeline.read_all()  # results keep their order
        if not (is_result and store_success(backend, path, task_id, result, request, value)):
            original(backend, task_id, result, request, store_result, state)
        if pending:
            pending.trust_connection()

    redis_states.install(backend, path)
    original = replace(RedisBackend, mark_as_done)
    path.bypasses(RedisBackend, *BYPASSED)


def store_success(backend: Any, path: FastPath, task_id: Any, result: Any, request: Any, value: bytes | None) -> bool:
    """Stores a success, and counts it for its chord. Returns false if Celery has to do both.

    An encoder may use the result up, so a `value` that exists is passed on.
    """
    if not (BYPASSED.isdisjoint(backend.__dict__) and redis_states.may_use_script(backend, path)):
        return False
    if (value := value or redis_values.of_success(backend, task_id, result, request)) is None:
        return False
    if request.chord and redis_chords.finish_part(backend, path, task_id, value, result, request):
        return True
    if len(value) <= LARGE and redis_states.write(backend, path, task_id, value, REPLACES_NO_SUCCESS) == STORED:
        worker_page.note_stored()
    else:
        backend.store_result(task_id, result, SUCCESS, request=request, encoded=[value])
    if request.chord:
        backend.on_chord_part_return(request, SUCCESS, result)
    return True
