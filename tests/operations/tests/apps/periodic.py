"""An app whose schedule is the code in `SCHEDULE`, and what counts its runs from outside."""

import json
import os
import sys
import time
import uuid
from datetime import datetime
from queue import Empty

from celery import Celery, signals

app = Celery(os.environ.get("NAME", "proj"))
app.conf.accept_content = ["json", "pickle"]
app.conf.result_expires = None  # or Celery adds an entry of its own


@app.task(name="tick")
def tick(*args, **kwargs):
    return args


@signals.before_task_publish.connect
def stamp(headers, **_):
    headers["sent_at"] = time.time()


def add(name, schedule, **fields):
    app.conf.beat_schedule[name] = {"task": "tick", "schedule": schedule, "args": [name], **fields}


def drain(queue="celery"):
    """Takes all messages from a queue."""
    with app.connection_for_read() as connection:
        simple = connection.SimpleQueue(app.amqp.queues[queue], accept=app.conf.accept_content)
        try:
            while True:
                message = simple.get_nowait()
                message.ack()
                yield message
        except Empty:
            pass


def micros(text):
    seconds, _, fraction = text.removesuffix("Z").partition(".")
    return int(datetime.fromisoformat(f"{seconds}+00:00").timestamp()) * 10**6 + int(fraction.ljust(6, "0"))


def task_id(entry, due):
    derived = uuid.NAMESPACE_OID
    for part in (entry, "due", str(due)):
        derived = uuid.uuid5(derived, part)
    return str(derived)


def tally(before, until):
    """Compares the queue with the runs that were due from a `schedule list` up to a time.

    `forms` of an entry has the ids of its later forms. Their runs count as its own.
    """
    due, same = {}, {}
    for entry in before:
        interval = round(app.conf.beat_schedule[entry["name"]]["schedule"] * 10**6)
        times = range(micros(entry["next_run"]), int(until * 10**6), interval)
        due.update((task_id(entry["id"], time), time / 10**6) for time in times)
        for form in entry.get("forms", ()):
            same.update((task_id(form, time), task_id(entry["id"], time)) for time in times)
    sent = [(same.get(message.headers["id"], message.headers["id"]), message.headers["sent_at"]) for message in drain()]
    first_sent = dict(reversed(sent))
    late = ((first_sent[id], first_sent[id] - time) for id, time in due.items() if id in first_sent)
    return {
        "due": len(due),
        "missing": sum(id not in first_sent for id in due),
        "repeated": [sent_at for id, sent_at in sent if sent_at != first_sent[id]],
        "late": [(sent_at, seconds) for sent_at, seconds in late if seconds > 0.05],
    }


app.conf.beat_schedule = {}
exec(os.environ.get("SCHEDULE", ""))

if __name__ == "__main__":
    print(json.dumps(tally(json.loads(sys.argv[1]), float(sys.argv[2]))))
