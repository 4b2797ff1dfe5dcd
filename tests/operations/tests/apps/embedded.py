"""An app whose broker and results are SQLite files. Its tasks note each start."""

import os
import time

from celery import Celery, chord  # noqa: F401

app = Celery("proj")


def note(name, text):
    with open(f"{name}.notes", "a") as notes:
        notes.write(f"{text}\n")


@app.task
def add(x, y):
    note("add", f"{x}+{y}")
    return x + y


@app.task
def total(numbers):
    return sum(numbers)


@app.task(autoretry_for=[KeyError], max_retries=2, default_retry_delay=0)
def fail(key):
    note("fail", key)
    raise KeyError(key)


def wait_for_release(task, name):
    note(name, task.request.hostname)
    while not os.path.exists(name):
        time.sleep(0.01)
    return task.request.hostname


@app.task(bind=True)
def early(self):
    return wait_for_release(self, "early")


@app.task(bind=True, acks_late=True)
def late(self):
    return wait_for_release(self, "late")


def outcome(result):
    value = result.get(propagate=False, interval=0.05)
    return f"{result.state} {type(value).__name__ if isinstance(value, Exception) else value}"
