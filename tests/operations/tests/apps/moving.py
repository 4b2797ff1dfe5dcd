"""An app that changes its broker. Each run of a task leaves a note, and `send` notes the runs that it causes."""

import json
import os
import time
from datetime import datetime, timedelta, timezone
from itertools import count
from pathlib import Path

import celeriac.postgres  # noqa: F401
from celery import Celery, chord
from kombu import Exchange, Queue

app = Celery("proj")
app.conf.update(json.loads(os.environ["SETTINGS"]))
app.conf.task_queues = [Queue("celery"), Queue("mail", Exchange("topics", "topic"), "mail.#")]
app.conf.celeriac_limits_url = "sqlite:limits.db"
OVERDUE = {"schedule": 3600, "last_run_at": datetime(2020, 1, 1, tzinfo=timezone.utc)}
app.conf.beat_schedule = {"hourly": {"task": "proj.work", "args": ["hourly"], **OVERDUE}}
app.conf.beat_schedule["often"] = {"task": "proj.work", "args": ["often"], "schedule": 1}


def note(name, *lines):
    with open(f"{name}.notes", "a") as file:
        file.write("".join(f"{line}\n" for line in lines))


def ran(task, label):
    is_early = task.request.eta and datetime.fromisoformat(task.request.eta) > datetime.now(timezone.utc)
    note("ran", f"{label} early" if is_early else label)
    return label


@app.task(bind=True)
def work(self, label):
    return ran(self, label)


@app.task(bind=True)
def join(self, parts, label):
    ran(self, f"{label} of {'+'.join(parts)}")


@app.task(bind=True)
def flaky(self, label):
    ran(self, f"{label} try {self.request.retries}")
    if self.request.retries < 2:
        raise self.retry(countdown=0.7)


@app.task(bind=True, concurrency_limit=1, concurrency_key="{key}", acks_late=True)
def limited(self, label, key, gate=None):
    """With a gate, it makes its successors wait in the limit store."""
    ran(self, label)
    while gate and not os.path.exists(gate):
        time.sleep(0.02)


def send(name, number):
    """One call of each kind."""
    label, priority = f"{name}{number}", number % 10
    work.apply_async([f"{label} plain"], priority=priority, compression="zlib")
    work.apply_async([f"{label} soon"], countdown=number % 4 + 0.5, queue="mail", routing_key="mail.out")
    flaky.delay(label)
    limited.delay(f"{label} limited", priority)
    (work.si(f"{label} first") | work.si(f"{label} second").set(countdown=1) | work.si(f"{label} third")).delay()
    chord([work.s(f"{label}a"), work.s(f"{label}b").set(countdown=2)])(join.s(label))
    kinds = ("plain", "soon", "try 0", "try 1", "try 2", "limited", "first", "second", "third", f"of {label}a+{label}b")
    note("sent", f"{label}a", f"{label}b", *(f"{label} {kind}" for kind in kinds))

    eta, queue = datetime.now(timezone.utc) + timedelta(days=5), ("celery", "mail")[number % 2]
    options = {"eta": eta, "expires": eta + timedelta(days=1), "priority": priority, "queue": queue}
    work.apply_async([f"{label} far"], task_id=label, **options)
    note("far", f"{label} {queue} {priority} {int(eta.timestamp())}")


def backlog():
    sent, done = (Path(f"{name}.notes") for name in ("sent", "ran"))
    return sent.read_text().count("\n") - (done.read_text().count("\n") if done.exists() else 0)


def send_steadily(name):
    """It waits for workers that a busy machine slows down."""
    for number in range(3):
        send(name, number)
    print("sending")
    numbers = count(3)
    while not os.path.exists(name):
        if backlog() < 300:
            send(name, next(numbers))
        time.sleep(float(os.environ["PAUSE"]))


def print_scheduled():
    """In the form of the notes `far`."""
    for tasks in app.control.inspect(timeout=100, limit=1).scheduled().values():
        for task in tasks:
            request, eta = task["request"], int(datetime.fromisoformat(task["eta"]).timestamp())
            queue = request["delivery_info"]["routing_key"].partition(".")[0]
            print(request["id"], queue, request["delivery_info"]["priority"] or 0, eta)
