"""The app that both workers run: a task for each situation. The environment says which worker it is for."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Sequence
from typing import Any

from celery import Celery

from parity import bodies
from parity.bodies import Body
from parity.situation import Situation, Worker
from parity.situations import SITUATIONS

SETTINGS = {
    "broker_connection_retry_on_startup": True,
    # Celery waits for 10 s until it takes a process for lost.
    "worker_lost_wait": 0.5,
}


def made(worker: Worker, situations: Sequence[Situation], broker: str, backend: str) -> Celery:
    """The app of these situations, which share the worker."""
    app = Celery("parity", broker=broker, backend=backend, set_as_current=False)
    app.conf.update({**SETTINGS, **worker.settings})
    for situation in situations:
        app.task(name=situation.name, bind=True, shared=False, **situation.task)(noted(situation))
    app.finalize()
    return app


def noted(situation: Situation) -> Body:
    """The situation's task, which writes down when it begins and ends."""

    def run(self: Any, *args: Any, **kwargs: Any) -> Any:
        note(self.request.id, "begins")
        try:
            return situation.body(self, *args, **kwargs)
        finally:
            note(self.request.id, "ends")

    return run


def note(task_id: str, what: str) -> None:
    line = json.dumps({"id": task_id, "what": what, "at": time.time(), "pid": os.getpid()}) + "\n"
    file = os.open(bodies.FILES / "journal", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(file, line.encode())
    os.close(file)


if name := os.environ.get("PARITY_WORKER"):
    chosen = [situation for situation in SITUATIONS if situation.worker.name == name]
    app = made(chosen[0].worker, chosen, os.environ["PARITY_BROKER"], os.environ["PARITY_BACKEND"])
    if chosen[0].worker.at_import:
        chosen[0].worker.at_import(app)
