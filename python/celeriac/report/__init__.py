"""The report: what the parent learns about an app that has started. `crates/python/src/report.rs` reads it."""

from __future__ import annotations

import platform
from typing import Any

import billiard
import celery
import kombu

from .. import steps
from ..plain import plain
from .connection import connection_facts
from .controls import control_facts
from .options import normalise_options
from .queues import queue_facts
from .settings import setting_facts
from .tasks import task_facts
from .values import Notes
from .worker import listened, unsupported, worker_facts


def report(worker: Any, given: dict[str, Any]) -> Any:
    """The settings, tasks and queues of a worker that has started, as plain data.

    It also normalises the options on `worker`, so it comes before the first child starts.
    """
    app = worker.app
    notes: Notes = []
    normalise_options(worker, notes)
    return plain({
        **setting_facts(app, notes),
        "worker": worker_facts(worker, given),
        "tasks": {name: task_facts(task, notes) for name, task in app.tasks.items()},
        "queues": queue_facts(app, notes),
        "connection": {
            "read": connection_facts(app.connection_for_read, notes),
            "write": connection_facts(app.connection_for_write, notes),
        },
        "signals": listened(),
        "steps": steps.features(worker),
        "controls": control_facts(),
        "unsupported": list(unsupported(worker)),
        "versions": {
            "python": platform.python_version(),
            "celery": celery.__version__,
            "kombu": kombu.__version__,
            "billiard": billiard.__version__,
        },
        "banner": "" if given.get("quiet") else worker.banner(),
        "notes": list(dict.fromkeys(notes)),
    })  # fmt: skip
