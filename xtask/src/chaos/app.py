"""The tasks of the chaos suite. They write down in a file that they run, whatever becomes of their worker."""

from __future__ import annotations

import contextlib
import os
import select
import sys
import threading
import time

import workflows
from celery import Celery
from kombu.utils import functional
from redis.exceptions import OutOfMemoryError

app = Celery("app", broker=os.environ["BROKER"], backend=os.environ.get("BACKEND"))
app.conf.update(broker_connection_retry_on_startup=True, task_ignore_result=True, broker_heartbeat=4)
# A short task that two kills happen to hit would wait for a minute.
app.conf.celeriac_recovery_backoff = 0
# A task that gives up sending the next one ends its chain, whatever the worker does.
app.conf.task_publish_retry_policy = {"max_retries": None, "interval_start": 0.1, "interval_max": 0.2}
# kombu gives up at the second refusal of a full Redis, whatever `max_retries` is.
app.conf.task_publish_retry_policy["retry_errors"] = (OutOfMemoryError,)
# What RabbitMQ has not confirmed may be lost with it, whatever the worker does.
app.conf.broker_transport_options = {"confirm_publish": True}
if os.environ["BROKER"].startswith("gcpubsub"):
    app.conf.broker_transport_options = {"ack_deadline_seconds": 10}
elif os.environ["BROKER"].startswith("sqs"):
    app.conf.broker_transport_options = {"visibility_timeout": 10, "wait_time_seconds": 1}
is_cluster = ";" in os.environ["BROKER"]
if is_cluster:
    app.conf.update(task_default_queue_type="quorum", task_default_exchange_type="topic")
    app.conf.update(control_queue_exclusive=True, event_queue_exclusive=True)
notes = os.open(os.path.join(os.environ["FILES"], "runs"), os.O_CREAT | os.O_WRONLY | os.O_APPEND)


def sleep(seconds: float) -> None:
    """Where the clock is faked, `time.sleep` fails."""
    select.select([], [], [], seconds)


# kombu sleeps between its retries, and celeriac while it waits for a store or for the claim of a chord.
for module in filter(None, (time, functional, sys.modules.get("celeriac.wire"))):
    vars(module)["sleep"] = sleep


@app.task
def early(number: int) -> None:
    os.write(notes, b"e%08d\n" % number)


# Without the second option, a task fails for good when its process is killed.
@app.task(acks_late=True, reject_on_worker_lost=True)
def late(number: int) -> None:
    # Some take long enough for a fault to find them half done. They count when they are done.
    if number % 100 == 1 or is_cluster:
        sleep(0.3 if is_cluster else 0.05)
    os.write(notes, b"l%08d\n" % number)


def with_workflows(first: int, count: int) -> list[int]:
    """The numbers that also have tasks with results, a chain and a chord."""
    return [number for number in range(first, first + count) if number % 10 == 0 and app.conf.result_backend]


def send(first: int, count: int) -> None:
    """Sends both in turn, by one connection."""
    numbers = set(with_workflows(first, count))
    with app.producer_pool.acquire(block=True) as producer:
        for number in range(first, first + count):
            (early, late)[number % 2].apply_async((number,), producer=producer)
            workflows.send({number} & numbers)
    # Google's client publishes on daemon threads, and kombu does not wait for them.
    while publishing := [thread for thread in threading.enumerate() if "Commit" in thread.name]:
        if publishing[0].is_alive():
            publishing[0].join()


def consume_anew() -> None:
    """Has the worker leave its queue, and consume it again."""
    for command in (app.control.cancel_consumer, app.control.add_consumer):
        if not command("celery", reply=True, timeout=10, limit=1):
            raise SystemExit("the worker does not answer")


def roll_call(workers: int) -> None:
    """Fails unless so many workers answer a ping and send heartbeats."""
    heard: set[str] = set()
    with app.connection() as connection:
        queue = app.events.Receiver(connection, routing_key="worker.heartbeat").queue
        with connection.Consumer([queue], callbacks=[lambda event, _: heard.add(event["hostname"])], no_ack=True):
            end = time.monotonic() + 5
            while len(heard) < workers and time.monotonic() < end:
                with contextlib.suppress(TimeoutError):
                    connection.drain_events(timeout=1)
    answers = app.control.ping(timeout=5, limit=workers)
    if len(heard) < workers or len(answers) < workers:
        raise SystemExit(f"heartbeats from {sorted(heard)}, answers from {answers}")


if __name__ == "__main__":
    command, *numbers = sys.argv[1:]
    if command == "send":
        send(*map(int, numbers))
    elif command == "missing":
        workflows.print_missing(with_workflows(*map(int, numbers)))
    elif command == "roll_call":
        roll_call(*map(int, numbers))
    else:
        consume_anew()
