"""An app with a Request class, a strategy and a pool of its own. `WITH` names the one that it uses."""

import os
import signal
import time

from celery import Celery
from celery.concurrency import thread
from celery.worker.request import Request

app = Celery("proj")
app.conf.worker_lost_wait = 0.5
PATIENCE = 100
WITH = os.environ.get("WITH")


def note(text):
    app.backend.client.rpush("notes", text)


def notes(count):
    return sorted(app.backend.client.blpop("notes", PATIENCE)[1].decode() for _ in range(count))


class Marking(Request):
    def __init__(self, *args, **kwargs):
        super().__init__(*args, **kwargs)
        if self.args == ["breaks"]:
            raise ValueError("of the request")

    def on_timeout(self, soft, timeout):
        note(f"timeout {timeout}")
        super().on_timeout(soft, timeout)

    def on_failure(self, exc_info, *args, **kwargs):
        if "WorkerLostError" in repr(exc_info.exception) + repr(exc_info.type):
            note("lost")
        return super().on_failure(exc_info, *args, **kwargs)


@app.task(**{"Request": Marking} if WITH == "request" else {})
def job(way):
    time.sleep(1)  # Celery gives a task to another process if the first dies before the worker knows of its start
    if way == "dies":
        os.kill(os.getpid(), signal.SIGKILL)
    if way == "waits":
        note("waits")
    if way in ("hangs", "waits"):
        time.sleep(PATIENCE)
    return way


def broken_hook(*_):
    raise RuntimeError("of the hook")


@app.task(on_failure=broken_hook)
def fails_early():
    note("early")
    raise ValueError


@app.task(on_failure=broken_hook, acks_late=True)
def fails_late():
    note("late")
    raise ValueError


def three_at_a_time(task, app, consumer):
    """Collects messages, and acknowledges them when it has three."""
    held = []

    def handle(message, body, ack, reject, callbacks, **_):
        held.append((message, ack))
        note(f"holds {len(held)}")
        if len(held) == 3:
            note(f"sum {sum(one.payload[0][0] for one, _ in held)}")
            while held:
                held.pop()[1](None, ())

    return handle


@app.task(**{"Strategy": "proj:three_at_a_time"} if WITH == "strategy" else {})
def click(count):
    raise AssertionError("the strategy takes it")


class Counting(thread.TaskPool):
    def on_apply(self, *args, **kwargs):
        note("applied")
        return super().on_apply(*args, **kwargs)


if WITH == "pool":
    app.conf.worker_pool = "proj:Counting"


def use_request():
    print(job.delay("returns").get(PATIENCE))
    for result in job.apply_async(["hangs"], time_limit=2), job.delay("dies"):
        print(type(result.get(PATIENCE, propagate=False)).__name__)
    print(notes(2))
