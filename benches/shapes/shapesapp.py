"""Tasks that sleep. As a program, it fills the queues of a shape and prints the number of tasks."""

from __future__ import annotations

import os
import random
import time

from celery import Celery
from kombu import Exchange, Queue

#: What a worker without any overhead needs for all tasks.
SECONDS = 5
NAMES = [f"q{number}" for number in range(int(os.environ["QUEUES"]))]
ARGUMENTS = {"x-queue-type": "quorum"} if os.environ["KIND"] == "quorum" else None

app = Celery("shapesapp")
app.conf.update(
    task_queues=[Queue(name, Exchange(name), name, queue_arguments=ARGUMENTS) for name in NAMES],
    task_default_queue=NAMES[0],
    task_acks_late=os.environ["ACKS"] == "late",
    broker_native_delayed_delivery_queue_type="classic",
    broker_connection_retry_on_startup=True,
)


@app.task(name="sleep")
def sleep(seconds: float) -> None:
    with open("runs", "a") as runs:
        runs.write(f"{time.time()} {seconds}\n")
    time.sleep(seconds)


if __name__ == "__main__":
    mean, dice = int(os.environ["MILLIS"]) / 1000, random.Random(1)
    count, used = min(1500, round(SECONDS * int(os.environ["SLOTS"]) / mean)), NAMES[: int(os.environ["USED"])]
    with app.producer_or_acquire() as producer:
        for number in range(count):
            sleep.apply_async([mean * dice.uniform(0.5, 1.5)], queue=used[number % len(used)], producer=producer)
        # A quorum queue may drop what it has not stored when the channel closes.
        while sum(producer.channel.queue_declare(name, passive=True).message_count for name in used[:count]) < count:
            time.sleep(0.05)
    print(count)
