"""Tasks whose outcomes the main process stores, and commands that change its revokes."""

import json
import os
import time

from celery import Celery, signals
from celery.worker import control, state

app = Celery("proj")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))
REPLY = {"reply": True, "limit": 1, "timeout": 100}


@app.task(name="hang")
def hang():
    time.sleep(1000)


@app.task
def echo(value):
    return value


@app.task
def gated(size):
    with open("gated.notes", "a") as notes:
        notes.write("began\n")
    wait_for("gate")
    return "x" * size


@app.task(name="overtaken", bind=True, max_retries=1)
def overtaken(self, countdown=0):
    raise self.retry(exc=KeyError(), countdown=countdown)


@signals.after_task_publish.connect(sender="overtaken")
def pause_after_retry(headers, **_):
    if headers["retries"]:
        wait_for("gate")


@signals.task_retry.connect
def note_retry(**_):
    with open("retries.notes", "a") as notes:
        notes.write("retried\n")


def replies_to_overtaken():
    """A later task of the same worker answers after all of them."""
    replies = []
    (first := overtaken.delay()).get(propagate=False, on_message=replies.append)
    open("gate", "w").close()
    wait_for("retries.notes")
    echo.delay(1).get(on_message=replies.append)
    return [reply["status"] for reply in replies if reply["task_id"] == first.id]


class FatalToReportError(Exception):
    """Ends the process when its ended task is reported: Celery pickles the error then, and celeriac shows it."""

    def exit_outside_tracer(self):
        if not app.current_task:
            wait_for("gate")
            os._exit(3)

    def __reduce__(self):
        self.exit_outside_tracer()
        return super().__reduce__()

    def __repr__(self):
        self.exit_outside_tracer()
        return super().__repr__()


@app.task(acks_late=True)
def dies_after_its_end():
    is_first = not os.path.exists("runs.notes")
    with open("runs.notes", "a") as notes:
        notes.write("began\n")
    if is_first:
        raise FatalToReportError


@control.control_command()
def unrevoke(_, task_id, gate="."):
    wait_for(gate)
    state.revoked.discard(task_id)
    app.backend.forget(task_id)


def wait_for(file):
    while not os.path.exists(file):
        time.sleep(0.01)


def outcome(task_id):
    return type(app.AsyncResult(task_id).get(100, interval=0.05, propagate=False)).__name__


def send_without_store(name, **options):
    app.send_task(name, ignore_result=True, headers={"ignore_result": False}, **options)
