"""Stores the state REVOKED of tasks that the messenger has revoked (`celery/worker/control.py`, `_revoke`)."""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from threading import Thread
from time import monotonic, sleep
from typing import Any

import celery
from celery import states
from celery.utils.log import get_logger
from celery.worker import state

from .. import versions
from ..compat.brokers import is_stock_redis
from ..compat.patch import require_stock
from ..guards import reachability
from . import probes

#: The seconds after which the messenger's other requests get their turn.
TURN = 0.1
#: After so many failed writes in a row, an id is given up. The refusals of a replica do not count.
MAX_REFUSALS = 120
#: The seconds between two questions to a store that is away.
PAUSE = 1.0
#: The only states that a revoke replaces in Celery 5.7, or after an outage, during which the task may have run.
NOT_BEGUN = (states.PENDING, states.RECEIVED, states.RETRY, states.REJECTED)


class Revokes:
    def __init__(self, app: Any) -> None:
        self.app = app
        #: The thread that waits for a store that is away. Each attempt can block for minutes.
        self.probe: Thread | None = None
        self.refusals = 0

    def store(self, ids: list[str], is_late: bool) -> list[str]:
        """Works for one `TURN`, and returns the ids left. `is_late` ids have waited out an outage, so outcomes stay."""
        if celery.VERSION < (5, 6):  # older versions store a revoke only when the task would run
            return []
        if self.probe and self.probe.is_alive():
            return ids
        reachability.drop_closed_connections()
        # Celery 5.7 stores the revoke of a task that this worker holds in the task's own backend, if it has one.
        has_own_backends = versions.IS_5_7 and any(task._backend for task in self.app.tasks.values())
        own = {id: request.task.backend for id, request in state.requests.items()} if has_own_backends else {}
        deadline, left = monotonic() + TURN, deque(ids if own else store_in_bulk(self.app.backend, ids))
        while left and self.store_one(own.get(left[0], self.app.backend), left[0], versions.IS_5_7 or is_late):
            left.popleft()
            if monotonic() > deadline:
                break
        return list(left)

    def store_one(self, backend: Any, task_id: str, keeps_begun: bool) -> bool:
        """Returns false if it has to be tried again. With `keeps_begun`, only a state in `NOT_BEGUN` is replaced."""
        try:
            if not (keeps_begun and reachability.can_be_asked(backend)) or backend.get_state(task_id) in NOT_BEGUN:
                backend.mark_as_revoked(task_id, reason="revoked", store_result=True)
            self.refusals = 0
        except Exception as error:
            logger = get_logger("celery.worker.control")
            logger.warning("Failed to mark task %s as revoked in backend: %s", task_id, error)
            if reachability.is_unreachable(error) and self.refusals < MAX_REFUSALS:
                self.refusals += not reachability.is_from_replica(error)
                self.probe = Thread(target=self.wait_for_store, name="celeriac-revokes", daemon=True)
                self.probe.start()
                return False
        return True

    def wait_for_store(self) -> None:
        sleep(PAUSE)
        while not probes.can_read(self.app.backend):
            sleep(PAUSE)
        if connection := reachability.django_connection(self.app.backend):
            connection.close()


def store_in_bulk(backend: Any, ids: list[str]) -> list[str]:
    """On Redis, stores those that have no state in three round trips. Returns the others."""
    if len(ids) > 1 and is_stock_redis(backend):
        with suppress(Exception):  # the single writes report it
            require_stock(type(backend), "get", "set", "_set")  # raises if the app has replaced a method
            require_stock(backend)
            return store_on_redis(backend, ids)
    return ids


def store_on_redis(backend: Any, ids: list[str]) -> list[str]:
    keys = [backend.get_key_for_task(task_id) for task_id in ids]
    # A copy of the backend, whose `set` only records, lets Celery encode the values.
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
    # Other workers store the same ids, so only an id with another state than REVOKED is left over.
    found = zip(ids, backend.client.mget(keys))
    return [task_id for task_id, value in found if value and backend.decode(value)["status"] != states.REVOKED]
