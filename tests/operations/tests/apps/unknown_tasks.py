"""Two versions of an app, of which the newer has one more task."""

import json
import os
from pathlib import Path

from celery import Celery, chain, chord  # noqa: F401

app = Celery("proj")
app.conf.update(task_acks_late=True)
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


def note(name, *words):
    with Path(f"{name}.notes").open("a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


@app.task(name="old")
def old(value):
    note("old", value)


def new(self, value):
    note("new", self.request.id, self.request.eta, self.request.expires)
    note("redelivered", self.request.delivery_info["redelivered"])
    return value


if os.environ.get("VERSION") == "new":
    app.task(name="new", bind=True)(new)


def call_new(value, **options):
    return app.signature("new", [value]).set(task_id=str(value), **options)
