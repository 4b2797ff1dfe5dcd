"""Replaces `mark_as_done` of the Redis backend, and stores a plain success by one script, without Celery's layers.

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

#: The methods that a plain success skips. Green pools replace `store_result` on each backend, and lose this path.
BYPASSED = frozenset(("store_result", "_store_result", "on_chord_part_return"))

#: Sends results without waiting for Redis's reply. It is set only in a child that runs one task at a time.
deferred: Deferred | None = None


def install(backend: Any, path: FastPath) -> None:
    def mark_as_done(
        backend: Any, task_id: Any, result: Any, request: Any = None, store_result: Any = True, state: str = SUCCESS
    ) -> None:
        is_result = store_result and state == SUCCESS and type(request) is Context and not request.ignore_result
        # The result must not overtake the task's messages that await a confirm, or its writes that await a server.
        if (end := ending.CURRENT.get()) and (end.confirms_first or end.writes):
            end.confirm()
            is_result = is_result and not end.writes
        # A task that calls this itself may read the result next. Frame 1 is the wrapper of `replace`, 2 the caller.
        is_of_tracer = is_result and sys._getframe(2).f_code.co_name == "trace_task"
        deferrer = deferred if is_of_tracer and deferred and deferred.backend is backend else None
        value = None
        # A deferred result is sent without awaiting the reply, which `pipeline` reads later (`deferred.py`).
        if deferrer and deferrer.rules.allow(request):  # for short tasks; see `deferral_rules.py`
            value = redis_values.of_success(backend, task_id, result, request)
            if value and deferrer.send(value, result, request):
                return
        if deferrer:
            deferrer.pipeline.read_all()  # results keep their order
        if not (is_result and store_success(backend, path, task_id, result, request, value)):
            original(backend, task_id, result, request, store_result, state)
        if deferrer:
            deferrer.trust_connection()  # Redis has just answered, so the next results may be deferred

    redis_states.install(backend, path)
    original = replace(RedisBackend, mark_as_done)
    path.bypasses(RedisBackend, *BYPASSED)


def store_success(backend: Any, path: FastPath, task_id: Any, result: Any, request: Any, value: bytes | None) -> bool:
    """Stores a success, and counts it for its chord. Returns false if Celery has to do both.

    `value` is the result if it is encoded already. It is reused, since encoding may consume an iterator in it.
    """
    if not (BYPASSED.isdisjoint(backend.__dict__) and redis_states.may_use_script(backend, path)):
        return False
    if (value := value or redis_values.of_success(backend, task_id, result, request)) is None:
        return False
    if request.chord and redis_chords.finish_part(backend, path, task_id, value, result, request):
        return True
    # The script takes only small values. If it does not store this one, `store_result` decides, without encoding again.
    if len(value) <= LARGE and redis_states.write(backend, path, task_id, value, REPLACES_NO_SUCCESS) == STORED:
        worker_page.note_stored()  # for the health checks
    else:
        backend.store_result(task_id, result, SUCCESS, request=request, encoded=[value])  # patched in `redis_states`
    if request.chord:
        backend.on_chord_part_return(request, SUCCESS, result)
    return True
