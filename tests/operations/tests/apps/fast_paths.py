"""An app whose results, messages and log lines are compared, and that a script can change in several ways."""

import functools
import json
import os
import re
import time
from types import GeneratorType
from unittest import mock

import redis
from celery import Celery, Task, chord, signals
from celery.backends.redis import RedisBackend
from kombu import Producer, serialization
from kombu.utils.json import register_type

PATIENCE = 100
#: Times without their zone, tracebacks, and the ids of groups.
VARYING = r'\d{4}-\d\d-\d\dT[\d:.]+|"Traceback.*?[^\\]"|[0-9a-f]{8}-[-0-9a-f]{27}'
VALUE = {"id": 1, "text": "it's é", "items": [{"deep": [[1]]}, None, 1.5]}


class OwnBackend(RedisBackend):
    pass


if os.environ.get("SENTRY"):
    import sentry_sdk
    from sentry_sdk.integrations.logging import LoggingIntegration
    from sentry_sdk.transport import Transport

    class Nowhere(Transport):
        def capture_envelope(self, envelope):
            pass

    transport = Nowhere() if os.environ["SENTRY"] == "sending" else None
    sentry_sdk.init(dsn="", spotlight=False, transport=transport, integrations=[LoggingIntegration()])

serialization.register("own", lambda value: json.dumps(value), json.loads, "application/x-own")
app = Celery("proj")
app.conf.update(json.loads(os.environ.get("SETTINGS", "{}")))


def count_calls(owner, name):
    original = getattr(owner, name)

    @functools.wraps(original)
    def counting(*args, **kwargs):
        with open("calls", "a") as file:
            file.write(f"{name}\n")
        return original(*args, **kwargs)

    setattr(owner, name, counting)


@signals.worker_process_init.connect
def instrument(**_):
    if os.environ.get("INSTRUMENT"):
        count_calls(Producer, "publish")
        count_calls(RedisBackend, "store_result")


class Checking(Task):
    def on_success(self, value, task_id, args, kwargs):
        self.backend.client.set(f"seen-{task_id}", self.AsyncResult(task_id).state)


@app.task(base=Checking)
def echo(value):
    return value


@app.task(track_started=True)
def started(value):
    return value


@app.task
def failing():
    raise ValueError("no")


@app.task
def unencodable():
    return object()


@app.task
def generating(count):
    """Its encoder uses the result up."""
    register_type(GeneratorType, "generator", list, list)
    return (number for number in range(count))


@app.task
def sending():
    for number, headers in enumerate([None, {"own": [1, True, None]}, {"float": 0.5}]):
        echo.apply_async([VALUE], task_id=f"sent-{number}", queue="unread", headers=headers, priority=number)


@app.task
def patching():
    count_calls(redis.Redis, "get")


@app.task(soft_time_limit=1)
def pausing():
    app.backend.client.execute_command("CLIENT", "PAUSE", PATIENCE * 1000, "WRITE")


@app.task
def losing_the_reply():
    """The connection fails after Redis has run the next script."""
    connection = app.backend.client.connection_pool._available_connections[-1]
    socket = connection._sock

    def fail(*_):
        socket.recv(1)
        raise ConnectionResetError

    connection._sock = mock.Mock(wraps=socket, recv=fail)
    return "lost"


def run(task, *args, **options):
    return task.apply_async(args, **options).get(PATIENCE, propagate=False)


def paths():
    (stats,) = app.control.inspect(timeout=PATIENCE, limit=1).stats().values()
    return stats["celeriac"]["fast_paths"]


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (found := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.01)
    return found


def play():
    """Prints everything that the worker has stored and sent, without what differs between two runs."""
    client = app.backend.client
    run(echo, 0, task_id="first")
    run(echo, VALUE, task_id="plain")
    run(echo, "again", task_id="plain")
    run(started, VALUE, task_id="started")
    run(failing, task_id="failing")
    run(unencodable, task_id="unencodable")
    run(sending, task_id="sending")
    parts = [(echo, started)[number % 2].s(number).set(task_id=f"part-{number}") for number in range(5)]
    print(chord(parts, echo.s().set(task_id="body")).delay().get(PATIENCE))
    # The worker never gets the last part of this one.
    parts = [echo.s(0).set(task_id="open-0"), echo.s(1).set(task_id="open-1", queue="never")]
    chord(parts, echo.s().set(task_id="no-body")).delay()
    until(lambda: client.exists("seen-open-0", "seen-body") == 2)
    for key in sorted(client.keys()):
        if not key.endswith((b".c", b".d")):  # Celery 5.7 keeps tokens there
            stored = client.zrange(key, 0, -1, withscores=True) if key.endswith(b".j") else client.get(key)
            print(re.sub(VARYING, "", f"{key} {stored}"), -(-client.ttl(key) // 3600))
    with app.connection() as connection:
        while message := connection.default_channel.basic_get("unread", no_ack=True):
            del message.properties["reply_to"], message.headers["origin"]
            print(message.body, message.properties)
