"""An app on SQS. `settings.py` has what a test changes."""

import os
import time

from celery import Celery

app = Celery("proj")
app.conf.broker_transport_options = {"wait_time_seconds": 1, "queue_name_prefix": "shop."}
app.conf.broker_transport_options["client-config"] = {"read_timeout": 100}
with open("settings.py") as settings:
    exec(settings.read(), {"conf": app.conf, "options": app.conf.broker_transport_options})
if url := app.conf.get("celeriac_control_url"):
    # The recipe of `docs/brokers/overview.md`.
    second = Celery(set_as_current=False)
    second.conf.broker_read_url = second.conf.broker_write_url = url
    app.control, app.events = second.control, second.events


def record(line):
    with open("runs", "a") as runs:
        runs.write(f"{line}\n")


@app.task(name="tasks.add")
def add(x, y):
    record(x)
    return x + y


@app.task(bind=True, acks_late=True)
def hold(self):
    if url:
        self.send_event("task-holding")
    record(self.request.hostname)
    while not os.path.exists("release"):
        time.sleep(0.05)


@app.task(bind=True)
def retries(self):
    if not self.request.retries:
        raise self.retry(countdown=1)
    return "again"


@app.task(bind=True)
def describe(self) -> str:
    info = self.request.properties["delivery_info"]
    message = info["sqs_message"]
    is_tag = self.request.properties["delivery_tag"] == message["ReceiptHandle"]
    count = message["Attributes"]["ApproximateReceiveCount"]
    fields = sorted(info), sorted(message), sorted(message["Attributes"]), sorted(self.request.delivery_info)
    return repr([fields, info["sqs_queue"], is_tag, count, message["MessageAttributes"]["trace"]["StringValue"]])


@app.task(acks_late=True, acks_on_failure_or_timeout=False)
def fails():
    record("failed")
    raise ValueError
