"""What surrounds Celery's tracer and result backend, so that faults neither destroy work nor repeat it."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from celery.app import trace

from .. import wire
from . import chords, errbacks, memory, outage, publishing, repeats


def install(app: Any, messenger: wire.Packets, page: Any = None) -> None:
    """Guards the backend in a process that runs tasks. With a `page`, a task's time limits pause during an outage."""
    publishing.install()
    with suppress(Exception):  # the backend cannot be created, which the first task reports
        chords.install(app.backend)
        outage.install(app.backend, messenger, page)


def finish() -> None:
    """The process is about to exit."""
    outage.OUTAGE.held.finish()


def trace_job(name: str, task_id: Any, request: dict[str, Any], *body: Any) -> Any:
    """Celery's `fast_trace_task`, which is looked up late because instrumentation libraries replace it."""
    if request.get("eta"):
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
