"""Changes or inspects the subscription of the queue `celery` on the emulator."""

import sys

from google.cloud.pubsub_v1 import PublisherClient, SubscriberClient

PATH = "projects/test/subscriptions/kombu-celery"
TOPIC, DEAD = "projects/test/topics/celery", "projects/test/topics/dead"

subscriber = SubscriberClient()
if sys.argv[1] == "delete":
    subscriber.delete_subscription(subscription=PATH)
elif sys.argv[1] == "peek":
    pulled = subscriber.pull({"subscription": PATH, "max_messages": 100, "return_immediately": True})
    receipts = [message.ack_id for message in pulled.received_messages]
    if receipts:
        subscriber.modify_ack_deadline(subscription=PATH, ack_ids=receipts, ack_deadline_seconds=0)
    print(len(receipts))
else:
    # Only a subscription with a dead-letter topic counts deliveries.
    for topic in (TOPIC, DEAD):
        PublisherClient().create_topic(name=topic)
    policy = {"dead_letter_topic": DEAD, "max_delivery_attempts": 100}
    subscriber.create_subscription(
        {"name": PATH, "topic": TOPIC, "filter": 'attributes.routing_key="celery"', "dead_letter_policy": policy}
    )
