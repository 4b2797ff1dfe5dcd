"""An app that notes in the file `calls` what runs when its worker ends."""

import atexit
import os
import sys

from celery import Celery, signals

app = Celery("proj")
app.conf.worker_pool_restarts = True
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


@app.task
def leave():
    sys.exit(0)


def replace_the_process():
    leave.delay().get(PATIENCE, propagate=False)
    old = pid.delay().get(PATIENCE)
    app.control.pool_restart(reply=True, limit=1, timeout=PATIENCE)
    new = pid.delay().get(PATIENCE)
    assert new != old
    print(new)
