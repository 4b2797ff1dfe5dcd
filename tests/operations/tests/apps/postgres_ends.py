"""An app whose results are in its broker's database. No worker consumes the queue `parked`."""

from __future__ import annotations

import os
import time
from pathlib import Path

from celery import Celery, Task, chord  # noqa: F401

app = Celery("proj")
app.conf.task_acks_late = "EARLY" not in os.environ


def note(name: str, text: object) -> None:
    with open(f"{name}.notes", "a") as notes:
        notes.write(f"{text}\n")


def wait_for(name: str) -> None:
    while not Path(name).exists():
        time.sleep(0.02)


@app.task(name="echo")
def echo(value: object) -> object:
    return value


@app.task(name="gated")
def gated(name: str) -> str:
    """Runs until the file NAME exists."""
    note(name, "began")
    wait_for(name)
    return name


@app.task(name="fail")
def fail() -> None:
    raise ValueError("no")


@app.task(name="again", bind=True)
def again(self: Task) -> None:
    raise self.retry(queue="parked", countdown=0)


@app.task(name="swap", bind=True)
def swap(self: Task) -> None:
    raise self.replace(echo.si(1).set(queue="parked"))


@app.task(name="sender", bind=True)
def sender(self: Task) -> None:
    echo.s(1).apply_async(queue="parked", task_id="own", parent_id=self.request.id)
    wait_for("sender")


@app.task(name="inline")
def inline(request: Task, *_: object) -> None:
    """Celery calls an errback with three parameters in the failed task's process."""
    note("inline", app.AsyncResult(request.id).state)


class Hooked(Task):
    def on_success(self, _: object, task_id: str, *__: object) -> None:
        note("hook", app.AsyncResult(task_id).state)
        wait_for("hook")


@app.task(name="hooked", base=Hooked)
def hooked() -> None:
    pass


def parked(task_id: str) -> object:
    return echo.si(0).set(queue="parked", task_id=task_id)
