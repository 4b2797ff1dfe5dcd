"""Countdowns where the queue is a quorum queue behind a topic exchange, as Celery's guide to RabbitMQ sets it up."""

import json
import os

from celery import Celery, Task

app = Celery("countdown", broker=os.environ["BROKER"], backend=os.environ["BACKEND"])
app.conf.update(
    broker_connection_retry_on_startup=True,
    broker_transport_options={"confirm_publish": True},
    task_default_queue="orders",
    task_default_queue_type="quorum",
    task_default_exchange_type="topic",
)


@app.task(name="countdown.remind", bind=True, max_retries=5)
def remind(self: Task, retries: int) -> int:
    if self.request.retries < retries:
        raise self.retry(countdown=1)
    return int(self.request.retries)


def main() -> None:
    calls = [remind.apply_async((retries,), countdown=countdown) for retries in (0, 5) for countdown in (None, 1)]
    print(json.dumps([call.get(timeout=60) for call in calls]))


if __name__ == "__main__":
    main()
