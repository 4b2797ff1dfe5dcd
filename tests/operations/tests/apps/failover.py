"""Tasks that use every kind of connection to Redis that an app keeps."""

import asyncio
import json
import os
import time

import redis
import redis.asyncio
from celery import Celery, chord
from celery.worker.request import Request

app = Celery("proj")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))
cache, sockets = (redis.Redis.from_url(os.environ["BACKEND"]) for _ in range(2))
loop, async_cache = asyncio.new_event_loop(), redis.asyncio.Redis.from_url(os.environ["BACKEND"])


class OwnRequest(Request):
    """It makes the worker use Celery's pool classes."""


if "OWN_REQUEST" in os.environ:
    app.Task.Request = OwnRequest


def note(name):
    with open(f"{name}.notes", "a") as notes:
        notes.write("ran\n")


@app.task
def across():
    note("across")
    while not os.path.exists("across"):
        time.sleep(0.01)


@app.task(ignore_result=True)
def announce():
    """A replica takes this without an error."""
    sockets.publish("news", "news")


@app.task
def count(*_):
    return cache.incr("count")


@app.task
def count_async(*_):
    return loop.run_until_complete(async_cache.incr("count"))


@app.task(bind=True)
def report(self, *_):
    self.update_state(state="PROGRESS")


def outcome(result):
    """It polls, because a subscription would outlast the test's patience."""
    while not result.ready():
        time.sleep(0.02)
    return result.state


def use_all():
    with sockets.pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message(timeout=100)
        announce.delay()
        assert subscriber.get_message(timeout=100)
    steps = count.s() | count_async.s() | report.s()
    return {outcome(steps.delay()), outcome(chord([count.s(), count.s()], count.s()).delay())}
