"""Decides whether a result may be deferred (`deferred.py`). Nobody must be able to notice it, except by the speed."""

from __future__ import annotations

from time import monotonic_ns
from typing import Any

from celery import signals
from celery.app import trace

from .. import limits, versions
from ..compat import policy
from ..compat.receivers import has_receivers_of_app
from ..guards.outage import OUTAGE
from . import redis_results, sentry
from .path import FastPath

#: A task of more nanoseconds gains little, and its successor is probably long too.
SHORT = 20_000_000
#: The signals that follow the result.
SIGNALS = (signals.task_success, signals.task_postrun)


class Rules:
    def __init__(self, backend: Any, path: FastPath, page: Any) -> None:
        self.backend, self.path, self.page = backend, path, page
        self.accepts_risks = policy.of(backend.app).defers_late_results
        self.skips_duplicates = backend.app.conf.worker_deduplicate_successful_tasks
        #: The receivers of the signals at the last look, and whether the app has any among them.
        self.receivers: Any = None
        self.app_has_receivers = True
        #: By tracer, because a tracer keeps the hooks that its task had.
        self.has_hooks: dict[Any, bool] = {}

    def allow(self, task: Any, request: Any) -> bool:
        # A kill would repeat a late task that has ended, or leave the body behind a last part unsent.
        is_risky = task.acks_late or request.chord
        if not self.page[limits.MAY_DEFER] or (is_risky and not self.accepts_risks):
            return False
        is_short = 0 <= monotonic_ns() - self.page[limits.SINCE] < SHORT
        would_overtake = bool(OUTAGE.held.writes)
        if would_overtake or not (is_short and is_first_write(request)) or self.is_observed(task):
            return False
        return redis_results.is_stock(self.backend, self.path)

    def allow_part(self, request: Any) -> bool:
        """The further rules for a part of a chord. Celery 5.7 counts it by a script of its own."""
        # The body is sent after the task's end, where its trace and the app's context are gone.
        is_body_observed = has_receivers_of_app(signals.before_task_publish) or self.is_sentry_sending()
        # Any other id may have an older success.
        has_random_id = request.id[14:15] == "4"
        # A duplicate that Celery skips would not be counted.
        return has_random_id and not (versions.IS_5_7 or is_body_observed or self.skips_duplicates)

    def is_observed(self, task: Any) -> bool:
        """Whether code of the app runs between the result and the end of the task, and may read the result."""
        if (receivers := (SIGNALS[0].receivers, SIGNALS[1].receivers)) != self.receivers:
            self.receivers = tuple(map(list, receivers))
            self.app_has_receivers = any(map(has_receivers_of_app, SIGNALS))
        if (has_hooks := self.has_hooks.get(task.__trace__)) is None:
            has_hooks = any(trace.task_has_custom(task, name) for name in ("on_success", "after_return"))
            self.has_hooks[task.__trace__] = has_hooks
        return self.app_has_receivers or has_hooks or (self.is_sentry_sending() and sentry.is_sampled())

    def is_sentry_sending(self) -> bool:
        return self.path.is_watched and sentry.is_sending()


def is_first_write(request: Any) -> bool:
    """A task that has stored a state would wait for the store again at the start of the next one."""
    stores_result = type(request.id) is str and not request.is_eager and not request.ignore_result
    is_redelivered = (request.delivery_info or {}).get("redelivered")
    return stores_result and not is_redelivered and redis_results.LAST_WRITTEN[0] != request.id
