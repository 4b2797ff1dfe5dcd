"""An app with a schedule. As a script it runs the function that its argument names.

The stored data has hashes of the entries and of the redelivered message, so neither may change.
"""

import sys
from datetime import datetime, timezone
from decimal import Decimal
from uuid import UUID

import celeriac.postgres  # noqa: F401
from celery import Celery, chord
from celery.schedules import crontab

ID = "3f2b8c1e-5d47-4a09-9b6e-7c1d2e8f4a50"
TYPED = {"price": Decimal("1.50"), "since": datetime(2026, 1, 1, tzinfo=timezone.utc), "tags": ["ä", 1, None, True]}

app = Celery("shop")
app.conf.result_expires = None  # or Celery adds an entry of its own
app.conf.timezone = "Europe/Berlin"
app.conf.beat_schedule = {
    "pulse": {"task": "tasks.noop", "schedule": 0.5},
    "invoices": {
        "task": "tasks.noop",
        "schedule": crontab(minute=30, hour=4, day_of_month=1),
        "args": [UUID(ID)],
        "kwargs": TYPED,
        "options": {"headers": TYPED, "priority": 3},
    },
}


def send_chord(prefix: str) -> None:
    """As a callback, the chord is started by the worker, which has the result store."""

    def add(name, queue, *terms):
        return app.signature("tasks.add", terms, immutable=True, task_id=prefix + name, queue=prefix + queue)

    parts = [add("early-part", "early", 1, 2), add("late-part", "late", 3, 4)]
    body = app.signature("tasks.echo", task_id=f"{prefix}body", queue=f"{prefix}late")
    app.send_task("tasks.noop", queue=f"{prefix}early", link=[chord(parts, body)])


def save_group(store: str) -> None:
    app.conf.result_backend = store
    app.backend.mark_as_done("grouped-success", TYPED)
    app.backend.mark_as_failure("grouped-failure", ValueError("Grüße"))
    app.GroupResult("saved", [app.AsyncResult(f"grouped-{end}") for end in ("success", "failure")]).save()


def show_group(store: str) -> None:
    app.conf.result_backend = store
    print([(result.id, result.state, result.result) for result in app.GroupResult.restore("saved").results])


def redeliver():
    """Sends the same message each time, takes it and returns it."""
    # kombu writes only plain JSON to SQLite. Version 0.2.0 misreads AMQP's decimals, and hashes what it has read.
    scheme = app.conf.broker_url.partition(":")[0]
    values = {"redis": TYPED, "amqp": {**TYPED, "price": 1.5}}.get(scheme, {"price": 1.5})
    headers = {"lang": "py", "task": "tasks.add", "id": ID, "retries": 1, "timelimit": [None, 60], **values}
    headers.update(eta="2026-01-01T00:00:00+00:00", origin="gen1@shop", stamped_headers=list(values), stamps=values)
    with app.connection() as connection:
        queue = connection.SimpleQueue(app.amqp.queues["again"])
        queue.put([[1, 2], {}, {}], headers=headers, correlation_id=ID, reply_to="caller", price=values["price"])
        while not (message := queue.queue.get()):
            pass
        message.requeue()
    print(ID)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
