"""What surrounds Celery's tracer and result backend, so that faults neither destroy work nor repeat it."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from celery.app import trace
from celery.utils.log import worker_logger

from .. import wire
from ..compat import policy
from . import backend, chords, drops, errbacks, full, memory, outage, publishing, reachability, repeats


def install(app: Any, messenger: wire.Packets, page: Any = None) -> None:
    """Guards the backend in a process that runs tasks. With a `page`, a task's time limits pause during an outage."""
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
        drops.install(store)
        chords.install(store)
        full.install(app)
        if backend.install(store):
            outage.OUTAGE.reset(messenger, page)
    except Exception as error:  # a backend that is none of Celery's classes
        worker_logger.warning("Results are neither held during an outage nor counted only once: %r", error)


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
    drops.install(task.backend)
    chords.install(task.backend)
    token = outage.SETTLED.set((task, request) if holds and backend.install(task.backend) else None)
    try:
        yield
    finally:
        outage.SETTLED.reset(token)


def finish() -> None:
    """The process is about to exit."""
    outage.OUTAGE.held.finish()


def trace_job(name: str, task_id: Any, request: dict[str, Any], *body: Any) -> Any:
    """Celery's `fast_trace_task`, which is looked up late because instrumentation libraries replace it."""
    if repeats.may_be_revoked(name, request):
        repeats.check_revoked(name, task_id, request)
    if repeats.may_be_repeated(request):
        body = repeats.decoded(*body)
        if outcome := repeats.continue_once(name, task_id, request, body[0][2] or {}):
            return outcome
    if errbacks.HEADER in request:
        body = repeats.decoded(*body)
        options = errbacks.tracer_options(name, request, *body[0][:2])
        outcome = trace.fast_trace_task(name, task_id, request, *body, **options)
    else:
        outcome = trace.fast_trace_task(name, task_id, request, *body)
    if outcome[0]:
        memory.release(outcome[1])
    return outcome
