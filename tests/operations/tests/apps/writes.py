"""Tasks whose ends write in each way, and which wait for a file first."""

import os
import time
from pathlib import Path

from celery import Celery, chord, group
from celery.worker.request import Request

app = Celery("proj")
app.conf.task_acks_late = "LATE" in os.environ
app.conf.result_backend_transport_options = {"retry_policy": {"max_retries": 1, "interval_start": 0}}
if "CONFIRM" in os.environ:
    app.conf.broker_transport_options = {"confirm_publish": os.environ["CONFIRM"] == "yes"}


class OwnRequest(Request):
    pass


if "OWN_REQUEST" in os.environ:
    app.Task.Request = OwnRequest


def note(name, text):
    with Path(f"{name}.notes").open("a") as file:
        file.write(f"{text}\n")


@app.task(name="first", bind=True)
def first(self, way):
    if self.request.retries:
        return note("sent", way)
    note("began", way)
    while not Path("go").exists():
        time.sleep(0.02)
    note("ended", way)
    if way == "retry":
        raise self.retry(countdown=0)
    if way == "replacement":
        return self.replace(second.si(way))
    if way == "members":
        return self.replace(group(second.si(letter) for letter in "ef"))
    if way == "errback":
        raise KeyError(way)
    if way == "own":
        second.delay(way)
    return way


@app.task(name="second")
def second(way):
    note("sent", way)


def fan_out():
    """The first tasks end when `go` exists, and their store is away by then."""
    first.delay("members")
    (first.s("group") | group(second.si(letter) for letter in "abc") | second.si("d")).delay()


@app.task(name="quiet", ignore_result=True)
def quiet():
    note("quiet", "")


@app.task(name="stuck", time_limit=1)
def stuck():
    time.sleep(100)


@app.task(name="sized")
def sized(size):
    note("sized", size)
    return "x" * size


def send(*ways):
    for way in ways:
        call, following = first.s(way).set(task_id=way), second.si(way)
        flows = {"step": call | following, "body": chord([call], following)}
        if way in ("callback", "errback"):
            (call.link if way == "callback" else call.link_error)(following)
        flows.get(way, call).delay()


def send_without_store(name, *args, **options):
    app.send_task(name, args, ignore_result=True, headers={"ignore_result": False}, **options)


def outcome(task_id):
    result = app.AsyncResult(task_id)
    while not result.ready():
        time.sleep(0.02)
    return result.state if result.successful() else type(result.result).__name__
