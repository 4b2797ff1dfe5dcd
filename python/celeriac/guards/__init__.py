"""What surrounds Celery's tracer and result backend, so that faults neither destroy work nor repeat it."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from celery.app import trace
from celery.utils.log import worker_logger

from .. import wire
from ..compat import installed, policy
from ..compat.private_names import HELD_RESULTS
from . import backend, chords, errbacks, full, memory, outage, publishing, reachability, repeats


def install(app: Any, messenger: wire.Packets, page: Any = None) -> None:
    """Guards a process that runs tasks. With a `page`, a task's time limits pause during an outage."""
    publishing.install(messenger)
    outage.OUTAGE.reset(messenger, page, holds=False)
    repeats.is_on = policy.of(app).skips_repeats
    follow_sentinel(app)
    follow_failover(app)
    try:
        store = app.backend
    except Exception:  # the first task reports it
        return
    try:
        full.install(app)
        outage.OUTAGE.holds = guard_store(store)
    except Exception as error:  # a backend that is none of Celery's classes
        worker_logger.warning("Results are neither held during an outage nor counted only once: %r", error)


def install_for_celery_pool(app: Any) -> None:
    """Celery's own pool gets only the guards that are no cure. Its children have no messenger."""
    publishing.install(None)
    backend.install(app.backend)
    full.install(app)


def guard_store(store: Any) -> bool:
    """Wraps a result backend, and has its guards follow the policy. Returns whether they hold results for it."""
    rules = policy.of(store.app)
    backend.install(store)
    chords.follow(store.app, rules)
    outage.OUTAGE.lets_tasks_wait = rules.tasks_wait_for_store
    return rules.holds_results and reachability.can_be_asked(store) and not installed.lacks(HELD_RESULTS)


def follow_sentinel(app: Any) -> None:
    if policy.of(app).follows_sentinel and has_server(app, "sentinel"):
        with suppress(ImportError):  # the first task reports it
            from . import sentinel

            sentinel.install()


def follow_failover(app: Any) -> None:
    """It is no cure, because Celery gets the same from its exit."""
    if "redis" in sys.modules or has_server(app, "redis") or has_server(app, "sentinel"):
        with suppress(ImportError):  # the first task reports it
            from . import failover

            failover.install()


def has_server(app: Any, kind: str) -> bool:
    return any(kind in str(url) for url in (app.conf.broker_write_url, app.conf.result_backend, app.backend_cls))


@contextmanager
def storing(task: Any, request: Any, holds: bool = True) -> Iterator[None]:
    """Guards the main process while it stores the outcome of a task."""
    reachability.drop_closed_connections()
    token = outage.SETTLED.set((task, request) if guard_store(task.backend) and holds else None)
    try:
        yield
    finally:
        outage.SETTLED.reset(token)


def finish() -> None:
    """The process is about to exit."""
    outage.OUTAGE.held.finish()


def trace_job(name: str, task_id: Any, request: dict[str, Any], *body: Any) -> Any:
    """Celery's `fast_trace_task`, which is looked up late because instrumentation libraries replace it."""
    options: dict[str, Any] = {}
    if repeats.may_have_past(request):
        repeats.check_revoked(name, task_id, request)
        if repeats.may_be_repeated(request):
            body = repeats.decoded(*body)
            if outcome := repeats.continue_once(name, task_id, request, body[0][2] or {}):
                return outcome
    if errbacks.HEADER in request:
        body = repeats.decoded(*body)
        options = errbacks.tracer_options(name, request, *body[0][:2])
    outcome = trace.fast_trace_task(name, task_id, request, *body, **options)
    if outcome[0]:
        memory.release(outcome[1])
    return outcome
