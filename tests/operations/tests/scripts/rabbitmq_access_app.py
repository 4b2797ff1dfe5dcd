import os

from celery import Celery
from kombu import Exchange, Queue

app = Celery("proj")
app.conf.update(control_queue_exclusive=True, event_queue_exclusive=True)
app.conf.broker_transport_options = {"confirm_publish": True}
if os.path.exists("quorum"):
    app.conf.broker_native_delayed_delivery_queue_type = "classic"
    app.conf.task_queues = [
        Queue(
            "celery",
            Exchange("celery", "topic"),
            "celery",
            no_declare="SENDER" in os.environ,
            queue_arguments={"x-queue-type": "quorum"},
        )
    ]


@app.task
def add(a, b):
    return a + b
