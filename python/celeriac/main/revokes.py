"""Stores tasks as revoked (`celery/worker/control.py`, `_revoke`). The messenger has flagged them already."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from time import monotonic
from typing import Any

from celery import states
from celery.utils.log import get_logger

from .. import versions
from ..fast.path import require_stock
from ..guards import reachability

#: The seconds after which the messenger's other requests get their turn.
TURN = 0.1
#: Celery 5.7 overwrites only these.
NOT_BEGUN = (states.PENDING, states.RECEIVED, states.RETRY, states.REJECTED)


def store(backend: Any, ids: list[str], is_late: bool) -> list[str]:
    """Returns those that are left, which are all if the store is unreachable. A late revoke replaces no outcome."""
    reachability.drop_closed_connections()
    deadline, left = monotonic() + TURN, deque(store_in_bulk(backend, ids))
    while left:
        try:
            spares = (versions.IS_5_7 or is_late) and reachability.can_be_asked(backend)
            if not spares or backend.get_state(left[0]) in NOT_BEGUN:
                backend.mark_as_revoked(left[0], reason="revoked", store_result=True)
        except Exception as error:
            get_logger("celery.worker.control").warning(
                "Failed to mark task %s as revoked in backend: %s", left[0], error
            )
            if reachability.is_unreachable(error) and not (is_late and reachability.can_read(backend)):
                break
        left.popleft()
        if monotonic() > deadline:
            break
    return list(left)


def store_in_bulk(backend: Any, ids: list[str]) -> list[str]:
    """On Redis, stores those that have no state in three round trips. Returns the others."""
    if len(ids) > 1 and type(backend).__module__ == "celery.backends.redis":
        with suppress(Exception):  # the single writes report it
            require_stock(type(backend), "get", "set", "_set")
            require_stock(backend)
            return store_on_redis(backend, ids)
    return ids


def store_on_redis(backend: Any, ids: list[str]) -> list[str]:
    keys = [backend.get_key_for_task(task_id) for task_id in ids]
    # Celery makes the values.
    values: dict[Any, Any] = {}
    recorder = object.__new__(type(backend))
    vars(recorder).update(vars(backend), get=lambda _: None, set=values.__setitem__)
    for task_id in ids:
        recorder.mark_as_revoked(task_id, reason="revoked", store_result=True)
    with backend.client.pipeline(transaction=False) as pipe:
        for key in keys:
            pipe.set(key, values[key], ex=backend.expires or None, nx=True)
        for key, is_new in zip(keys, pipe.execute()):
            if is_new:
                pipe.publish(key, values[key])
        pipe.execute()
    # Other workers store the same ids.
    found = zip(ids, backend.client.mget(keys))
    return [task_id for task_id, value in found if value and backend.decode(value)["status"] != states.REVOKED]
