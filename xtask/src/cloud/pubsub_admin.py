"""Creates or deletes the subscription of the queue `celery` on the emulator."""

import sys

from google.cloud.pubsub_v1 import PublisherClient, SubscriberClient

PATH = "projects/test/subscriptions/kombu-celery"
TOPIC, DEAD = "projects/test/topics/celery", "projects/test/topics/dead"

subscriber = SubscriberClient()
if sys.argv[1] == "delete":
    subscriber.delete_subscription(subscription=PATH)
else:
    # Only a subscription with a dead-letter topic counts deliveries.
    for topic in (TOPIC, DEAD):
        PublisherClient().create_topic(name=topic)
    policy = {"dead_letter_topic": DEAD, "max_delivery_attempts": 100}
    subscriber.create_subscription(
        {"name": PATH, "topic": TOPIC, "filter": 'attributes.routing_key="celery"', "dead_letter_policy": policy}
    )
