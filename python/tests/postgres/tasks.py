"""The app of the workers."""

import os
import time
from pathlib import Path

import celeriac.postgres  # noqa: F401
from celery import Celery
from kombu import Queue
from kombu.common import Broadcast

FOLDER = Path(os.environ["FOLDER"])
app = Celery(broker=os.environ["BROKER"], backend="rpc://")
app.conf.task_queues = [Queue("celery"), Broadcast("all")]
app.conf.beat_schedule = {"often": {"task": "note", "schedule": 1, "args": ["beat"]}}
app.conf.broker_connection_retry_on_startup = True


@app.task(name="note")
def note(word):
    with open(FOLDER / "notes", "a") as notes:
        print(word, file=notes)
    return word


@app.task(name="block", acks_late=True)
def block(word, is_busy=False):
    """A busy one lets no greenlet run."""
    note.run(word)
    while not (FOLDER / "released").exists():
        if not is_busy:
            time.sleep(0.02)
    return word


@app.task(name="retry_once", bind=True)
def retry_once(self, value):
    if not self.request.retries:
        raise self.retry(countdown=0.1)
    return value
