"""An app on Pub/Sub whose tasks say which worker runs them."""

import os
import time

from celery import Celery

app = Celery("proj")
app.conf.broker_transport_options = {"ack_deadline_seconds": 10, "queue_name_prefix": "shop-"}


@app.task(bind=True)
def visit(self, route):
    return [*route, self.request.hostname]


@app.task(acks_late=True)
def hold():
    os.mkdir("started")
    while not os.path.exists("release"):
        time.sleep(0.05)
