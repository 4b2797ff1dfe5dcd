"""An app that notes in the file `calls` what runs when its worker ends."""

import atexit
import os

from celery import Celery, signals

app = Celery("proj")
PATIENCE = 100


def note(text):
    with open("calls", "a") as file:
        file.write(f"{text}\n")


@signals.worker_init.connect
def register(**_):
    atexit.register(lambda: note(f"atexit in {os.getpid()}"))


@signals.worker_shutdown.connect
def shutdown(**_):
    note("worker_shutdown")


@app.task
def pid():
    return os.getpid()
