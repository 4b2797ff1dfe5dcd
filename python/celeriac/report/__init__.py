"""The report: what the messenger learns about an app that has started. `crates/python/src/report.rs` reads it."""

from __future__ import annotations

import platform
from typing import Any

import billiard
import celery
import kombu

from ..compat.brokers import shares_database
from ..plain import plain
from .connection import connection_facts
from .controls import control_facts
from .process import process_facts
from .queues import queue_facts
from .settings import setting_facts
from .tasks import task_facts
from .values import Notes
from .versions import check_features
from .worker import banner, listened, main_facts, step_features, unsupported, worker_facts


def report(worker: Any, notes: Notes) -> Any:
    """The settings, tasks and queues of a worker that is set up, as plain data. `notes` has the warnings so far."""
    app = worker.app
    notes += check_features(worker)
    return plain({
        **setting_facts(app, notes),
        "worker": worker_facts(worker),
        "main": main_facts(worker),
        "process": process_facts(),
        "tasks": {name: task_facts(task, notes) for name, task in app.tasks.items()},
        "queues": queue_facts(app, notes),
        "connection": {
            "read": connection_facts(app.connection_for_read, notes),
            "write": connection_facts(app.connection_for_write, notes),
        },
        "shares_database": shares_database(app),
        "has_beat": bool(worker.options.get("beat")),
        "signals": listened(worker),  # the signals that have receivers, which the messenger must trigger
        "steps": step_features(worker),  # which blueprints have bootsteps
        "controls": control_facts(),
        "unsupported": list(unsupported(worker)),
        "versions": {
            "python": platform.python_version(),
            "celery": celery.__version__,
            "kombu": kombu.__version__,
            "billiard": billiard.__version__,
        },
        "banner": "" if worker.quiet else banner(worker),
        "notes": list(dict.fromkeys(notes)),
    })  # fmt: skip
