"""Keeps `RETRY` from replacing the outcome of the retry, which is sent first and so may end first.

`can_replace` in `crates/results/src/store.rs` has that rule for tasks in Rust. `ending.current()` is the running
task's record, and `retry_due` is its retry's ETA, or infinite until one is sent. If `holds()`, the setting
`celeriac_hold_results`, is off, `retry_due` stays infinite, so this guard does nothing.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from celery import states
from celery.utils.time import maybe_iso8601

from ..compat.patch import replace_once
from . import ending, reachability

#: The seconds by which the clock of the retry's worker may be ahead.
SKEW = 0.5


def note_sent(task_id: Any, eta: Any) -> None:
    if (end := ending.current()) and end.id == task_id and end.holds():
        with suppress(TypeError, ValueError):  # the retry's worker reports an invalid ETA
            end.retry_due = maybe_iso8601(eta).timestamp() if eta else 0.0


def may_be_outdated(state: Any) -> bool:
    """Whether this is a `RETRY` whose retry is due, so that another worker may have stored the retry's outcome.

    Any other outcome may be replaced: an older call's, before the retry is due, or this run's own (`has_outcome`).
    """
    end = ending.current()
    return bool(state == states.RETRY and end and not end.has_outcome and end.retry_due <= time.time() + SKEW)


def install(backend: Any) -> None:
    """Makes SQLAlchemy's backend lock the row, and keep an outcome that it finds there."""

    def _update_result(self: Any, row: Any, result: Any, state: Any, *args: Any, **kwargs: Any) -> Any:
        if may_be_outdated(state):
            session = sys.modules["sqlalchemy.orm"].object_session(row)
            # An update locks the row in SQLite too.
            session.query(type(row)).filter_by(id=row.id).update({"task_id": row.task_id}, synchronize_session=False)
            session.refresh(row, ["status"], with_for_update=True)
            if row.status in states.READY_STATES:
                return None
        return original(self, row, result, state, *args, **kwargs)

    if hasattr(backend, "ResultSession") and hasattr(backend, "_update_result"):
        original = replace_once(type(backend), _update_result)


def store(backend: Any, call: Callable[[], Any], task_id: Any) -> Any:
    """Stores `RETRY` by `call`, unless an outcome is stored. The last check is not atomic, unlike that of `install`.

    `store_state` in `backend.py` calls this for every kind of backend, if the state `may_be_outdated`.
    """
    if hasattr(backend, "shares_broker"):  # the backend is `postgresql://`, whose SQL has this rule
        return call()
    if connection := reachability.django_connection(backend):  # the backend is django-celery-results
        with sys.modules["django.db.transaction"].atomic(using=connection.alias):
            rows = backend.TaskModel._default_manager.filter(task_id=task_id)
            rows.update(task_id=task_id)  # changes nothing, but locks the row
            return None if rows.filter(status__in=states.READY_STATES).exists() else call()
    with suppress(ValueError):  # `get_state` cannot decode a stored failure that is no exception; `RETRY` replaces it
        # With `rpc://`, nobody can read the state, and a late `RETRY` would replace the outcome at the caller.
        if not reachability.can_be_asked(backend) or backend.get_state(task_id) in states.READY_STATES:
            return None
    return call()
