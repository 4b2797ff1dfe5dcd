"""Tasks with limits for the whole cluster. Each notes its start and end, and may wait a while or for a file."""

import json
import os
import signal
import time
import uuid  # noqa: F401

from celery import Celery, chain, chord  # noqa: F401
from celery.exceptions import Reject

app = Celery("proj")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


def note(name, *words):
    with open(f"{name}.notes", "a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


def work(task, label, waits=False):
    note("started", label)
    note("times", label, time.monotonic(), task.request.hostname, task.request.retries)
    time.sleep(waits if type(waits) is float else 0)
    while waits is True and not os.path.exists(label):
        time.sleep(0.01)
    note("ended", label)
    return label


def limited(**options):
    return app.task(bind=True, **options)


@limited()
def plain(self, label, waits=False):
    return work(self, label, waits)


@limited(concurrency_limit=int(os.environ.get("LIMIT", 1)) or None, concurrency_key="crm:{account}")
def sync(self, label, account="a", waits=False):
    return work(self, label, waits)


@limited(concurrency_limit=1, concurrency_key="crm:{account}", acks_late=True)
def late(self, label, account="a", waits=False):
    return work(self, label, waits)


@limited(concurrency_limit=1, concurrency_key="crm:a", acks_late=True, time_limit=float(os.environ.get("TIME", 600)))
def ending(self, how):
    work(self, how, waits=how == "hang")
    if how == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    raise Reject("no", requeue=False) if how == "reject" else ValueError(how)


@limited(concurrency_limit=1, concurrency_key="crm:a")
def stubborn(self, label):
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    return work(self, label, waits=True)


@limited(concurrency_limit=1, concurrency_key="{order[customer]}")
def nested(self, order):
    return order


@limited(global_rate_limit="5/s")
def rated(self, label):
    return work(self, label)


@limited(rate_limit="1/h")
def slow(self, label):
    return work(self, label)


@limited(rate_limit="1/h", concurrency_limit=1, concurrency_key="crm:a")
def slow_sync(self, label):
    return work(self, label)


@limited(unique=True, unique_key="{key}")
def once(self, label, key="k", waits=False, countdown=None):
    work(self, label, waits)
    if countdown and not self.request.retries:
        raise self.retry(countdown=countdown)
    return label


@limited(unique="until_started", unique_period=3600)
def debounced(self, label):
    return work(self, label)


@limited(concurrency_limit=1000, concurrency_key="tenant:{tenant}")
def export(self, tenant):
    return work(self, tenant, waits=0.5)


@app.task
def errback(request, error, traceback):
    note("errbacks", repr(error))


@app.task
def collect(*values):
    return values


def outcome(result):
    try:
        return repr(result.get(timeout=100))
    except Exception as error:
        return repr(error)
