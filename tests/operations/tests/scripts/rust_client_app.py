import os

from celery import Celery

app = Celery("far", broker=os.environ["BROKER"], backend=os.environ["BACKEND"])
app.conf.update(
    accept_content=["json", "msgpack", "yaml"],
    broker_connection_retry_on_startup=True,
    task_queue_max_priority=10,
)
FIELDS = (
    "id",
    "eta",
    "expires",
    "timelimit",
    "retries",
    "root_id",
    "parent_id",
    "origin",
    "shadow",
    "argsrepr",
    "kwargsrepr",
    "ignore_result",
    "correlation_id",
    "reply_to",
    "tenant",
)


@app.task(name="far.tell", bind=True)
def tell(self, *args, **kwargs):
    request = self.request
    fields = {field: getattr(request, field, None) for field in FIELDS}
    fields["priority"] = request.delivery_info["priority"]
    fields["queue"] = request.delivery_info["routing_key"]
    return {"args": args, "kwargs": kwargs, "request": fields}


@app.task(name="far.echo")
def echo(value):
    return value


@app.task(name="far.types")
def types(**values):
    return {name: type(value).__name__ for name, value in values.items()}


@app.task(name="far.fail")
def fail(message):
    raise ValueError(message, 7)


@app.task(name="far.sum")
def sum_(*numbers):
    return sum(numbers)
