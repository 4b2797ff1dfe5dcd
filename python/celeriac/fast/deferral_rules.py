"""Decides whether a child may *defer* a result, that is, go on before Redis confirms it (`deferred.py`).

Apart from the speed, the app must notice no difference.
"""

from __future__ import annotations

from time import monotonic, monotonic_ns
from typing import Any

from celery._state import _task_stack

from .. import limits
from ..compat import policy
from ..compat.requests import is_redelivered
from ..guards import hooks
from . import redis_states, sentry
from .path import FastPath

#: The longest run time, in nanoseconds. Beside a longer task, the wait for Redis is negligible.
MAX_RUN_TIME = 20_000_000


class Rules:
    def __init__(self, backend: Any, path: FastPath, page: Any) -> None:
        self.backend, self.path, self.page = backend, path, page
        self.defers_late_results = policy.of(backend.app).is_adaptive  # only adaptive delivery takes that risk
        #: `deferred.py` sets these: deferring pauses after Redis refuses a write, and needs a recent reply of Redis.
        self.paused_until = self.trusted_until = 0.0

    def allow(self, request: Any) -> bool:
        task = _task_stack.top
        # A kill would leave a chord's body unsent, or repeat a late task that has ended.
        if request.chord or task.acks_late and not self.defers_late_results:
            return False
        return bool(
            self.page[limits.MAY_DEFER]  # the messenger allows it
            and self.paused_until < monotonic() < self.trusted_until
            and 0 <= monotonic_ns() - self.page[limits.SINCE] < MAX_RUN_TIME  # the task was short
            and is_first_write(request)
            and not self.may_be_read_next(task)
            and redis_states.is_stock(self.backend, self.path)  # the app has not patched the backend
        )

    def may_be_read_next(self, task: Any) -> bool:
        """Whether code of the app runs between the result and the task's end, or Sentry may record the write."""
        return hooks.OF_SUCCESS.follow(task) or (self.is_sentry_sending() and sentry.is_sampled())

    def is_sentry_sending(self) -> bool:
        # `is_watched` means that Sentry has wrapped a function which this fast path bypasses.
        return self.path.is_watched and sentry.is_sending()


def is_first_write(request: Any) -> bool:
    """Whether the result is the first state that is stored under the task's id, as far as this process can tell."""
    may_have_state = request.id == redis_states.last_written or is_redelivered(request.__dict__)
    return type(request.id) is str and not (request.is_eager or may_have_state)
