"""Sends messages that no worker can run."""

import json
import os
import pickle
from pathlib import Path

from celery import Celery, chord

app = Celery("proj")


class Touch:
    def __reduce__(self):
        return Path.touch, (Path("unpickled"),)


@app.task(name="tasks.echo")
def echo(value):
    return value


if os.environ.get("OWN_REQUEST"):
    from celery.worker.request import Request

    echo.Request = type("Own", (Request,), {"execute_using_pool": lambda *args: Request.execute_using_pool(*args)})


def publish(name, body, content_type="application/json", **headers):
    headers = {"task": "tasks.echo", "id": name, **headers} if name else {}
    with app.producer_or_acquire() as producer:
        route = {"routing_key": "celery", "declare": [app.amqp.queues["celery"]], "headers": headers}
        producer.publish(body, content_type=content_type, content_encoding="binary", **route)


def errback(name):
    return echo.si(name).set(task_id=f"after-{name}")


def body_with(name, args):
    return json.dumps([args, {}, {"errbacks": [errback(name)]}]).encode()


def send_all():
    """Returns when all have ended, with the exceptions."""
    missing = app.signature("missing", ["secret" + "x" * 100_000], argsrepr="(<hidden>,)", task_id="unknown")
    missing.link_error(errback("unknown"))
    chord([echo.s(1), missing], echo.s().set(task_id="chord")).delay()
    publish("pickle", pickle.dumps(((Touch(),), {}, {})), "application/x-python-serialize")
    publish("yaml", b"[[refused], {}, {}]", "application/x-yaml")
    publish("broken", b"[[")
    publish("eta", body_with("eta", [1]), eta="soon")
    publish("arguments", body_with("arguments", json.loads(os.environ["UNREADABLE"])))
    publish(None, b"no task")
    names = ["unknown", "chord", "pickle", "yaml", "broken", "eta", "arguments"]
    names += ["after-unknown", "after-eta", "after-arguments"]
    ends = (app.AsyncResult(name).get(60, propagate=False) for name in names)
    return " ".join(type(end).__name__ for end in ends)
