"""An app whose broker and result store are a Redis Cluster."""

import json
import os
import time
from pathlib import Path

import redis
from celeriac import each
from celery import Celery, chord

app = Celery("proj")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


class Tokens(redis.CredentialProvider):
    def get_credentials(self):
        return "app", Path("token").read_text()


def note(name, text):
    with open(f"{name}.notes", "a") as notes:
        notes.write(f"{text}\n")


@app.task(bind=True, acks_late=True)
def price(self, item):
    if item == 3 and not self.request.retries:
        raise self.retry(countdown=0.2)
    return item * 10


@app.task(acks_late=True)
def tax(cents):
    return cents + 1


@app.task(acks_late=True)
def total(prices):
    return sum(prices)


def held(name):
    if name == "late 0":
        tax.delay(0)  # a failover could lose this message, and the task would run again for it
    note("starts", name)
    while not os.path.exists("go"):
        time.sleep(0.01)
    note("ends", name)


early, late = app.task(name="early")(held), app.task(name="late", acks_late=True)(held)


if os.environ.get("FEATURES"):

    @app.task(concurrency_limit=1, acks_late=True)
    def limited(number):
        note("limited", f"begin {number}")
        time.sleep(0.02)
        note("limited", f"end {number}")

    @app.task(bind=True, resumable=True)
    def resumable(self):
        for item in each("items", range(3)):
            if item == 2 and not self.request.retries:
                raise self.retry(countdown=0)
            note("items", item)


def order(items=5):
    """Its result is 105."""
    return chord((price.s(item).set(priority=item * 2) | tax.s() for item in range(items)), total.s())


def keep_ordering():
    """Sends until the file `calm` exists. Prints the number of refused orders, and the results of the others."""
    sent, refused = [], 0
    while not os.path.exists("calm"):
        try:
            sent.append(order().delay())
            note("sent", len(sent))
        except Exception as error:
            refused += 1
            note("refused", repr(error))
        time.sleep(0.1)
    print(refused, {result.get(timeout=100) for result in sent})
