"""An app for the tests of workers on PostgreSQL. Its tasks note what they do in files."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any

from celery import Celery, chain, chord, signals  # noqa: F401
from celery.worker import state
from celery.worker.control import control_command
from celery.worker.request import Request
from kombu import Queue
from kombu.common import Broadcast

app = Celery("proj")
app.conf.task_queues = [Queue("celery"), Queue("ranked", routing_key="ranked", max_priority=9), Broadcast("all")]
app.conf.broker_transport_options = {"priority_order": "highest_first"}
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))
OPTIONS = {"Request": type("Own", (Request,), {})} if "OWN_REQUEST" in os.environ else {}


def note(name: str, text: object) -> None:
    with open(f"{name}.notes", "a") as notes:
        notes.write(f"{text}\n")


@app.task(name="work", **OPTIONS)
def work(label: object = None) -> object:
    note("work", label)
    return label


@app.task(name="late", acks_late=True)
def late(name: str) -> str:
    """Runs until the file NAME exists."""
    note(name, "began")
    while not Path(name).exists():
        time.sleep(0.02)
    note(name, "ended")
    return name


@app.task(name="fragile")
def fragile(*_: object) -> None:
    note("fragile", Path("mended").exists())
    Path("mended").stat()


@signals.task_revoked.connect
def note_revoked(request: Any, **_: object) -> None:
    note("revoked", request.id)


@control_command()
def undo(_: object, task_id: str | None = None) -> None:
    if task_id:
        state.revoked.discard(task_id)
    else:
        state.revoked.clear()


def send(*names: str, task: str = "work", **options: object) -> None:
    """Each task has its name as its argument, its id and its stamp."""
    for name in names:
        call = app.signature(task, [name], task_id=name, **options)
        call.stamp(batch=name)
        call.apply_async()


def ask(command: str, **arguments: object) -> Any:
    (reply,) = app.control.broadcast(command, arguments, reply=True, limit=1, timeout=100)
    return next(iter(reply.values()))


def ended(*ids: str) -> str:
    """The final states of these tasks."""
    results = [app.AsyncResult(task_id) for task_id in ids]
    while not all(result.ready() for result in results):
        time.sleep(0.05)
    return " ".join(result.state for result in results)
