"""A task that notes its number. As a script, it sends COUNT of them and keeps at most BACKLOG in the queue."""

from __future__ import annotations

import base64
import json
import os
import sys
import time
import uuid
from typing import Any

from celery import Celery

app = Celery("app", broker=os.environ["BROKER"])
app.conf.update(broker_connection_retry_on_startup=True, task_ignore_result=True)
notes = os.open("runs", os.O_CREAT | os.O_WRONLY | os.O_APPEND)


@app.task(name="note")
def note(number: int) -> None:
    os.write(notes, b"e%08d\n" % number)


def envelope(channel: Any, number: int) -> bytes:
    headers, properties, body, _ = app.amqp.as_task_v2(str(uuid.uuid4()), "note", (number,), ignore_result=True)
    properties["delivery_mode"] = 2
    message = channel.prepare_message(json.dumps(body), 0, "application/json", "utf-8", headers, properties)
    channel._inplace_augment_message(message, "", "celery")
    return json.dumps(message).encode()


def send(count: int, backlog: int) -> None:
    """Sends in batches: kombu's producer is slower than the workers."""
    channel = app.connection_for_write().default_channel
    app.amqp.queues["celery"](channel).declare()
    is_sqs = os.environ["BROKER"].startswith("sqs")
    size = 10 if is_sqs else 500
    for first in range(0, count, size):
        while first - os.fstat(notes).st_size // 10 > backlog:
            time.sleep(0.01)
        batch = [envelope(channel, number) for number in range(first, min(first + size, count))]
        if is_sqs:
            entries = [{"Id": str(n), "MessageBody": base64.b64encode(data).decode()} for n, data in enumerate(batch)]
            channel.sqs().send_message_batch(QueueUrl=channel._new_queue("celery"), Entries=entries)
        else:
            topic = "projects/test/topics/celery"
            for sent in [channel.publisher.publish(topic, data, routing_key="celery") for data in batch]:
                sent.result()


if __name__ == "__main__":
    send(*map(int, sys.argv[1:]))
