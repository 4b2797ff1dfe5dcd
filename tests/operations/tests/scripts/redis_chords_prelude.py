import time

import celery
from celery import chain, chord, group
from celery.exceptions import ChordError


def to(queue):
    return lambda task, *args, **options: app.signature("tasks." + task, args=args, queue=queue, **options)


ours, theirs = to("rust"), to("celery")


def value(id):
    # `get()` of a task that is not ours to send misses what is published while it subscribes.
    until = time.time() + 60
    while not app.AsyncResult(id).ready() and time.time() < until:
        time.sleep(0.01)
    return app.AsyncResult(id).result


def left():
    # Celery before 5.7 does not know `.d`, which expires then.
    def stays(key):
        return celery.VERSION >= (5, 7) or app.backend.client.ttl(key) < 0

    keys = app.backend.client.keys("*taskset*")
    return [key for key in keys if key[-2:] in (b".j", b".t", b".s") or key[-2:] == b".d" and stays(key)]


def cleaned():
    # Celery deletes what it has kept after it has called the body.
    until = time.time() + 60
    while left() and time.time() < until:
        time.sleep(0.01)
    return not left()
