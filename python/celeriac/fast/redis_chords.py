"""Counts a chord's *part*, a task of its header, in the round trip that stores it. Celery 5.7 does so itself."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import redis
from celery.states import SUCCESS
from kombu.exceptions import EncodeError
from kombu.utils.encoding import str_to_bytes

from .. import versions
from ..compat.requests import is_redelivered
from ..messenger import worker_page
from . import redis_states
from .path import FastPath
from .redis_script import COUNTED, LARGE, STORED, UNANSWERED, Part


def part_of(backend: Any, request: Any, result: Any) -> Part | None:
    """What the script of `redis_script.py` needs to count this result, or `None` if Celery has to count it."""
    is_usual = not versions.IS_5_7 and request.id and request.group and type(request.group_index) is int
    # A part that runs again may be the last one, and counted already.
    if not is_usual or is_redelivered(vars(request)) or not backend._chord_zset:
        return None
    # The script needs a sorted set (`_chord_zset`). Its member is Celery's own entry, which always begins with 1.
    try:
        value = str_to_bytes(backend.encode([1, request.id, SUCCESS, backend.encode_result(result, SUCCESS)]))
    except EncodeError:
        return None
    # Celery's keys of a chord: its finished parts, the number of parts added later, and its size.
    keys = tuple(backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".t", ".s"))
    return Part(keys, value, request.group_index) if len(value) <= LARGE else None


def finish_part(backend: Any, path: FastPath, task_id: Any, value: bytes, result: Any, request: Any) -> bool:
    """Stores and counts a part. Returns false if it has done neither."""
    part = part_of(backend, request, result) if len(value) <= LARGE else None
    if not (part and redis_states.has_connection(backend.client.connection_pool)):
        return False
    outcome = redis_states.store(backend, path, task_id, value, SUCCESS, part)
    if outcome in (STORED, COUNTED):
        worker_page.note_stored()  # tells the health checks that the store takes results
    if outcome == UNANSWERED:  # the connection has failed
        finish_unanswered_part(backend, request, result)
    elif outcome == STORED:  # the script leaves the last part to Celery, which sends the body
        backend.on_chord_part_return(request, SUCCESS, result)
    return outcome in (STORED, COUNTED, UNANSWERED)


def finish_unanswered_part(backend: Any, request: Any, result: Any) -> None:
    """Finishes a part whose script may have run. Celery stores it, and counts it unless Redis has counted it."""
    backend.store_result(request.id, result, SUCCESS, request=request)
    part = part_of(backend, request, result)
    with suppress(redis.RedisError):  # in an outage, `guards/backend.py` repeats the count below later
        # If the part were counted again while the last part ends, both would send the body.
        if part and backend.client.zscore(part.keys[0], part.value) is not None:
            return
    backend.on_chord_part_return(request, SUCCESS, result)
