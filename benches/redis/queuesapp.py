"""An app with `QUEUES` queues, whose task adds a byte to a file. Usage: queuesapp.py COUNT BUSY_QUEUES"""

import os
import sys
from typing import Any

import celeriac.redis  # noqa: F401
from celery import Celery, signals
from kombu import Exchange, Queue

app = Celery("queuesapp", broker=os.environ["BROKER"], backend=os.environ["BACKEND"] or None)
NAMES = [f"tenant{number}" for number in range(int(os.environ["QUEUES"]))]
app.conf.task_queues = [Queue(name, Exchange(name), name) for name in NAMES]
app.conf.task_default_queue = NAMES[0]
TALLY = os.open("tally", os.O_CREAT | os.O_WRONLY | os.O_APPEND)


@signals.worker_ready.connect
def announce(**_: Any) -> None:
    print("The worker is ready")


@app.task(name="count")
def count() -> None:
    os.write(TALLY, b".")


if __name__ == "__main__":
    tasks, busy = map(int, sys.argv[1:])
    app.backend.on_task_call = lambda *_: None  # it waits for no result
    for number in range(tasks):
        count.apply_async(queue=NAMES[number % busy])
