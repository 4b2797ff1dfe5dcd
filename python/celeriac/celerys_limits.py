"""Keeps Celery's own worker from running tasks with cluster-wide limits, which it would ignore."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import cache
from typing import Any

from .compat.limit_options import limits_of

REFUSAL = (
    "Celery's worker would ignore the limits of these tasks: {}. Run celeriac's, route them to another queue, or set "
    "celeriac_limits_url to False."
)


def check(worker: Any) -> None:
    """Exits if a limited task is routed to a queue of this worker. The check sends no message."""
    from celery import signals

    app, command = worker.app, sys.modules.get("celery.apps.worker")
    limited = sorted(name for name, task in app.tasks.items() if limits_of(task))
    # Celery's worker for tests is no instance of the command's class.
    queues = app.amqp.queues.consume_from if command and isinstance(worker, command.Worker) else ()
    if own := [name for name in limited if queue_of(app, name) in queues]:
        sys.exit(REFUSAL.format(", ".join(own)))
    if limited:
        signals.task_received.connect(note_arrival)


def queue_of(app: Any, name: str) -> Any:
    """The task's queue, or `None`. The router gets a copy of the queues, or the worker would consume those it adds."""
    router, task = app.amqp.Router(app.amqp.Queues(app.conf.task_queues), True), app.tasks[name]
    # `True` above is `create_missing`. A router of the app may fail, because it gets no arguments of a call.
    with suppress(Exception):
        options = {"queue": task.queue} if getattr(task, "queue", None) else {}
        return router.route(options, name, (), {}, task)["queue"].name
    return None


def note_arrival(request: Any, **_: Any) -> None:
    """Logs a limited task that arrives all the same, because its call has named another queue than its route."""
    if limits_of(request.task):
        log_once(request.task.name)


@cache
def log_once(name: str) -> None:
    from logging import getLogger

    getLogger("celery.worker").error("Celery's worker runs %s without its limits", name)
