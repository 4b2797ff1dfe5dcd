"""Checks that a running task outlives its acknowledgement deadline, after a message that is no task."""

import json
import pathlib
import time

from google.cloud.pubsub_v1 import PublisherClient, SubscriberClient
from proj import app, hold, visit

project = app.conf.broker_url.removeprefix("gcpubsub://")
topic, queue = f"{project}/topics/celery", f"{project}/subscriptions/shop-celery"
publisher, subscriber = PublisherClient(), SubscriberClient()


def pull():
    while True:
        for received in subscriber.pull({"subscription": queue, "max_messages": 1}).received_messages:
            return json.loads(received.message.data)["headers"]["id"]


publisher.publish(topic, b"\xff no JSON", routing_key="celery").result()
result = hold.delay()
while not pathlib.Path("started").exists():
    time.sleep(0.1)

# The worker is full. This lease begins after that of its task, so it would also end after it.
marker = visit.delay([]).id
assert [pull(), pull()] == [marker, marker]
pathlib.Path("release").touch()
result.get(timeout=100)
