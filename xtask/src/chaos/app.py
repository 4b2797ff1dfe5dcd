"""The tasks of the chaos suite. They write down in a file that they run, whatever becomes of their worker."""

from __future__ import annotations

import os
import select
import sys
import threading

from celery import Celery

app = Celery("app", broker=os.environ["BROKER"])
app.conf.update(broker_connection_retry_on_startup=True, task_ignore_result=True, broker_heartbeat=4)
# What RabbitMQ has not confirmed may be lost with it, whatever the worker does.
app.conf.broker_transport_options = {"confirm_publish": True}
if os.environ["BROKER"].startswith("gcpubsub"):
    app.conf.broker_transport_options = {"ack_deadline_seconds": 10}
elif os.environ["BROKER"].startswith("sqs"):
    app.conf.broker_transport_options = {"visibility_timeout": 10, "wait_time_seconds": 1}
notes = os.open(os.path.join(os.environ["FILES"], "runs"), os.O_CREAT | os.O_WRONLY | os.O_APPEND)


@app.task
def early(number: int) -> None:
    os.write(notes, b"e%08d\n" % number)


# Without the second option, a task fails for good when its process is killed.
@app.task(acks_late=True, reject_on_worker_lost=True)
def late(number: int) -> None:
    # Some take long enough for a fault to find them half done. They count when they are done.
    if number % 100 == 1:
        select.select([], [], [], 0.05)  # where the clock is faked, `time.sleep` fails
    os.write(notes, b"l%08d\n" % number)


def send(first: int, count: int) -> None:
    """Sends both in turn, by one connection."""
    with app.producer_pool.acquire(block=True) as producer:
        for number in range(first, first + count):
            (early, late)[number % 2].apply_async((number,), producer=producer)
    # Google's client publishes on daemon threads, and kombu does not wait for them.
    while publishing := [thread for thread in threading.enumerate() if "Commit" in thread.name]:
        if publishing[0].is_alive():
            publishing[0].join()


def consume_anew() -> None:
    """Has the worker leave its queue, and consume it again."""
    for command in (app.control.cancel_consumer, app.control.add_consumer):
        if not command("celery", reply=True, timeout=10, limit=1):
            raise SystemExit("the worker does not answer")


if __name__ == "__main__":
    command, *numbers = sys.argv[1:]
    if command == "send":
        send(*map(int, numbers))
    else:
        consume_anew()
