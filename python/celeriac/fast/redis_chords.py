"""Counts a part of a chord in the round trip that stores it. Celery 5.7 has a script of its own for that."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import redis
from celery._state import _task_stack
from celery.canvas import maybe_signature
from celery.states import SUCCESS
from kombu.exceptions import EncodeError
from kombu.utils.encoding import str_to_bytes

from .. import versions
from ..guards import repeats
from ..messenger import worker_page
from . import redis_states
from .local_lock import try_lock
from .path import FastPath
from .redis_script import COUNTED, LARGE, LAST_PART_SECONDS, STORED, UNANSWERED, Part


def part_of(backend: Any, request: Any, result: Any) -> Part | None:
    """It is `None` if Celery has to count the part."""
    is_usual = not versions.IS_5_7 and request.id and request.group and type(request.group_index) is int
    # A part that runs again may be the last one, and counted already.
    if not is_usual or repeats.is_redelivered(vars(request)) or not backend._chord_zset:
        return None
    try:
        value = str_to_bytes(backend.encode([1, request.id, SUCCESS, backend.encode_result(result, SUCCESS)]))
    except EncodeError:
        return None
    keys = tuple(backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".t", ".s"))
    return Part(keys, value, request.group_index) if len(value) <= LARGE else None


def finish_part(backend: Any, path: FastPath, task_id: Any, value: bytes, result: Any, request: Any) -> bool:
    """Stores and counts a part. Returns false if it has done neither."""
    part = part_of(backend, request, result) if len(value) <= LARGE else None
    if not (part and redis_states.has_connection(backend.client.connection_pool)):
        return False
    outcome = redis_states.store(backend, path, task_id, value, SUCCESS, part)
    if outcome in (STORED, COUNTED):
        worker_page.note_stored()
    if outcome == UNANSWERED:
        finish_unanswered_part(backend, request, result)
    elif outcome == STORED:
        backend.on_chord_part_return(request, SUCCESS, result)
    return outcome in (STORED, COUNTED, UNANSWERED)


def finish_unanswered_part(backend: Any, request: Any, result: Any) -> None:
    backend.store_result(request.id, result, SUCCESS, request=request)
    part = part_of(backend, request, result)
    with suppress(redis.RedisError):  # the guards keep the count for later
        # Counted again beside the last part, it would send the body a second time.
        if part and backend.client.zscore(part.keys[0], part.value) is not None:
            return
    backend.on_chord_part_return(request, SUCCESS, result)


def last_part_key(backend: Any, request: Any) -> bytes:
    """The key that has a deferred last part while it is stored and not counted."""
    key: bytes = backend.get_key_for_group(request.group, f".last.{request.id}")
    return key


def awaits_part(backend: Any, request: Any) -> bool:
    """Whether the chord is open, and has not counted this part."""
    parts, size = (backend.get_key_for_group(request.group, suffix) for suffix in (".j", ".s"))
    with backend.client.pipeline() as pipeline:
        is_open, counted = pipeline.exists(size).zcount(parts, request.group_index, request.group_index).execute()
    return bool(is_open and not counted)


def complete_chord(backend: Any, request: Any, result: Any) -> bool:
    """Counts a deferred part if it is the last one. Returns false while the child or the main process is doing that."""
    due = last_part_key(backend, request)
    claim = due + b".claim"
    with try_lock(request.id) as is_locked:
        if not is_locked:
            return False
        with backend.client.pipeline() as pipeline:
            is_due, may_be_sent = pipeline.exists(due).exists(claim).execute()
        task = _task_stack.top
        # Only with these options does Celery repeat a part whose process has died, and so send the body again.
        if is_due and (not may_be_sent or (task.acks_late and task.reject_on_worker_lost)):
            if may_be_sent:
                repeats.mark_body(request, backend.app)
            count_last_part(backend, request, result, claim)
        backend.client.delete(due, claim)
    return True


def count_last_part(backend: Any, request: Any, result: Any, claim: bytes) -> None:
    """Sets `claim` just before it sends the body, so that an earlier error or kill leaves that to the next attempt."""
    request.chord = body = maybe_signature(request.chord, app=backend.app)
    send = body.apply_async

    def apply_async(*args: Any, **options: Any) -> Any:
        with suppress(redis.RedisError):  # Celery would fail the chord for it
            backend.client.set(claim, 1, ex=LAST_PART_SECONDS)
        return send(*args, **options)

    body.apply_async = apply_async
    try:
        backend.on_chord_part_return(request, SUCCESS, result)
    finally:
        del body.apply_async
