"""Tasks that outlive, or take down, their workers. They note what they do in files, and wait for others."""

import base64
import json
import os
import signal
import time
import zlib
from pathlib import Path

from celery import Celery, Task, chain, chord
from celery._state import _set_task_join_will_block
from celery.app.task import Context
from celery.signals import before_task_publish

app = Celery("proj")
app.conf.update(broker_connection_retry_on_startup=True, task_track_started=True, celeriac_keep_failed=True)
app.conf.result_backend_transport_options = {"retry_policy": {"max_retries": 1, "interval_start": 0}}


def note(name, text=""):
    with open(name + ".notes", "a") as file:
        file.write(f"{text}\n")


def wait_for(name):
    while not Path(name).exists():
        time.sleep(0.02)


def hold(name, _padding=""):
    """Runs until the file NAME exists."""
    note(name, "began")
    wait_for(name)
    note(name, "ended")
    return name


early = app.task(name="early")(hold)
late = app.task(name="late", acks_late=True)(hold)
quiet = app.task(name="quiet", ignore_result=True)(hold)
limited = app.task(name="limited", time_limit=4, soft_time_limit=3)(hold)


@app.task(name="locking", acks_late=True, reject_on_worker_lost=True)
def locking(name: str) -> None:
    """Holds a lock as in Celery's cookbook, and does nothing if another run has that."""
    lock = Path(f"{name}.lock")
    if lock.exists():
        return note(name, "locked")
    lock.touch()
    try:
        hold(name)
    finally:
        lock.unlink()


@app.task(name="echo")
def echo(value=None):
    return value


@app.task(name="errback")
def errback(request, error, traceback, name):
    note(name, type(error).__name__)


@app.task(name="poison", acks_late=True)
def poison():
    note("poison", time.time())
    os.killpg(0, signal.SIGKILL)


@app.task(name="fatal")
def fatal(name: str) -> None:
    note("fatal")
    os.killpg(0, signal.Signals[name])


@app.task(name="brief")
def brief() -> None:
    note("brief")
    time.sleep(0.03)


@app.task(name="replaced", bind=True)
def replaced(self: Task) -> None:
    """Its worker dies before it learns of the replacement, which cannot start there."""
    try:
        self.replace(echo.si("replacement"))
    finally:
        os.killpg(0, signal.SIGKILL)


@app.task(name="neighbour", acks_late=True)
def neighbour():
    """Ends only if it runs without the poison, which starts within this time."""
    note("neighbour")
    time.sleep(2)


@app.task(name="step", acks_late=True)
def step(number):
    note("steps", number)
    return number + 1


@app.task(name="doomed_step", acks_late=True, bind=True)
def doomed_step(self, number, moment):
    """Its worker dies once after the next step is sent: before or after the result is stored."""
    if not Path("died").exists():
        Path("died").touch()
        method = {"before": "store_result", "after": "process_cleanup"}[moment]
        setattr(self.backend, method, lambda *_, **__: os.killpg(0, signal.SIGKILL))
    return number + 1


@app.task(name="boastful", acks_late=True, bind=True)
def boastful(self, name):
    self.update_state(state="SUCCESS")
    return hold(name)


@app.task(name="connected", acks_late=True)
def connected(name):
    """Sending its next step needs no answer of the broker."""
    with app.producer_pool.acquire(block=True) as producer:
        producer.maybe_declare(app.amqp.queues["celery"])
    return hold(name)


@app.task(name="sender", bind=True)
def sender(self, how):
    """Sends a task in one of several ways, or fails at its first delivery."""
    if how == "call":
        echo.apply_async(task_id="sent")
    hold("sender")
    if how == "retry" and not self.request.retries:
        raise self.retry(countdown=0)
    if how == "replace":
        return self.replace(echo.s())
    if how == "fail" and not self.request.delivery_info["redelivered"]:
        raise ConnectionError


@app.task(name="resuming", bind=True)
def resuming(self, name):
    try:
        return hold(name)
    except SystemExit:
        raise self.retry(countdown=0) from None


@app.task(name="last_part")
def last_part():
    """The store fails when the body is sent, so the parts cannot be deleted."""

    def fail(*_):
        raise ConnectionError

    type(app.backend.client.pipeline()).delete = fail


@app.task(name="part", acks_late=True)
def part(name):
    hold(name)
    return os.urandom(4).hex()


@app.task(name="fail_large")
def fail_large():
    data = b"x" * (50 << 20)
    try:
        raise KeyError(len(data))
    except KeyError as error:
        raise ValueError from error


@app.task(name="resident")
def resident():
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20


def send_workflows():
    """Three early tasks: alone with large arguments, in a chain, and in a chord."""
    early.apply_async(("alone", "x" * (2 << 20)), task_id="alone", link_error=errback.s("alone"))
    chain(early.s("chain").set(task_id="first"), echo.s().set(task_id="chain")).delay()
    chord([echo.s(1), early.s("chord")], echo.s().set(task_id="chord").on_error(errback.s("chord"))).delay()


def send_brief(count: int) -> None:
    ids = [brief.apply_async(link_error=errback.s("errbacks")).id for _ in range(count)]
    Path("ids").write_text(" ".join(ids))


def send_twice(signature):
    """Sends a chord, and its first part a second time."""
    sent = []
    before_task_publish.connect(lambda body, headers, **_: sent.append((body, headers)), weak=False)
    result = signature.delay()
    body, headers = sent[0]
    with app.producer_pool.acquire(block=True) as producer:
        producer.publish(body, headers=headers, routing_key="celery", serializer="json")
    return result


def store_as_sent(step, following):
    app.backend.mark_as_done(step, 1, Context(id=step, _children=[app.AsyncResult(following)]))


def send_without_store(task, name):
    _set_task_join_will_block(True)  # or this client would subscribe to the result
    app.send_task(task, [name], task_id=name)


def outcome(task_id):
    result = app.AsyncResult(task_id)
    while not result.ready():
        time.sleep(0.05)
    return f"{result.state} {type(result.result).__name__}"


def kinds_in_recovery_log():
    """The kinds of its entries on Redis, whether or not they are leased."""
    with app.connection() as connection:
        client = connection.default_channel.client
        entries = [json.loads(one) for key in client.keys("celeriac.recovery.*") for one in client.lrange(key, 0, -1)]
        entries += [json.loads(lease)[0] for lease in client.hvals("unacked")]
    bodies = [(base64.b64decode(entry["body"]), entry["headers"].get("compression")) for entry in entries]
    return {kind for body, compression in bodies for kind in json.loads(zlib.decompress(body) if compression else body)}


def redeliver() -> None:
    """Marks the first task of the queue as redelivered."""
    with app.connection() as connection:
        channel = connection.default_channel
        while not channel.basic_get("celery"):
            time.sleep(0.02)


def be_silent_judge(log: str) -> None:
    with app.connection() as connection:
        connection.default_channel.basic_consume(log, exclusive=True)
        print("judging")
        signal.pause()
