"""The app of a deployment, and its client. Tasks note in a file what they do, whatever becomes of their worker."""

from __future__ import annotations

import contextlib
import json
import os
import random
import select
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import UUID

import redis
from celery import Celery, chain, chord
from celery._state import _set_task_join_will_block
from celery.exceptions import Reject
from kombu import Exchange, Queue
from kombu.utils import functional

PLAN = json.loads(Path("plan.json").read_text())
BROKER = os.environ["BROKER"]
NOTES = os.open("notes", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
ONE_AT_ONCE = {"concurrency_limit": 1, "concurrency_key": "key:{key}"}
#: What the words in the name of a task mean.
OPTIONS: dict[str, dict[str, Any]] = {
    # Without the second option, a task fails for good when its process is killed.
    "late": {"acks_late": True, "reject_on_worker_lost": True},
    "resumable": {"resumable": True, "acks_late": True, "reject_on_worker_lost": True},
    "ignored": {"ignore_result": True},
    "concurrency": ONE_AT_ONCE,
    "rate": {**ONE_AT_ONCE, "global_rate_limit": "20/s", "global_rate_key": "key:{key}"},
    "unique": {"unique": True, "unique_key": "key:{key}"},
    "throttle": {"rate_limit": "50/s"},
}

each: Any = None
if any(".resumable." in name for name in PLAN["tasks"]):
    sys.path.append(PLAN["package"])  # for Celery's workers
    each = getattr(__import__("celeriac"), "each", None)  # older releases lack it

if "LD_PRELOAD" in os.environ:
    # Where the clock is faked, `time.sleep` fails. kombu sleeps between its retries, and celeriac while it waits.
    for module in filter(None, (time, functional, sys.modules.get("celeriac.wire"))):
        vars(module)["sleep"] = lambda seconds: select.select([], [], [], seconds)

if os.environ.get("BACKEND", "").startswith("db+") or BROKER.startswith("sqla"):
    from sqlalchemy import Engine, event

    # Tasks that wait for a busy disk and for the lock of the file would look like idle slots. After 5 s they would
    # fail to send their successors.
    PRAGMAS = "PRAGMA busy_timeout = 300000; PRAGMA synchronous = OFF; PRAGMA journal_mode = WAL"
    event.listen(Engine, "connect", lambda connection, _: connection.executescript(PRAGMAS))


def note(*words: Any) -> None:
    os.write(NOTES, " ".join(map(str, (*words, time.monotonic()))).encode() + b"\n")


def work(task: Any, number: int, seconds: float, retries: int, key: int | None, items: int) -> int:
    run = (number, task.request.retries, os.environ["LIFE"], os.getpid())
    note("start", *run)
    while os.path.exists("gate"):
        time.sleep(0.01)
    if items and each:
        work_through(items, seconds / items, run)
    else:
        time.sleep(seconds)
    note("end", *run)
    if task.request.retries < retries:
        try:
            # With delayed delivery, Celery would send it to the default queue.
            task.retry(countdown=PLAN["retry_after"], queue=task.name.split(".")[0].removeprefix("on_"))
        except Reject as error:  # the retry was not sent, and no errback says so
            errback(task.request, error, number=number)
            raise
    return number


def work_through(items: int, seconds: float, run: tuple[Any, ...]) -> None:
    try:
        for item in each("items", lambda after: range(0 if after is None else after + 1, items)):
            time.sleep(seconds)
            note(f"item-{item}", *run)
    except BaseException as error:
        if type(error).__name__ == "Interrupted":
            note("pause", *run)
        raise


def errback(request: Any, error: Any = None, traceback: Any = None, *, number: int) -> None:
    note("errback", number, type(error).__name__)


def watch_chord_unlock(sender: Celery, **_: Any) -> None:
    """A retry of Celery's own task that is not sent loses the chord's body, and no errback says so."""

    def noting_retry(**options: Any) -> Any:
        try:
            return retry(**options)
        except Reject:
            note("errback", task.request.args[1]["args"][0], "UnlockRejected")
            raise

    task = sender.tasks["celery.chord_unlock"]
    retry, task.retry = task.retry, noting_retry


def make_app(store: int, queues: list[str]) -> Celery:
    """It has the tasks of these queues, and the result store with this number."""
    app = Celery("tasks", broker=BROKER, backend=os.environ.get("BACKEND", "").replace("NUMBER", str(store)) or None)
    app.conf.update(broker_connection_retry_on_startup=True, broker_connection_max_retries=None)
    # A task that gives up sending the next one ends its chain, whatever the worker does. kombu gives up at the second
    # refusal of a full Redis unless it is told otherwise.
    retry_errors = (redis.exceptions.OutOfMemoryError,)
    app.conf.task_publish_retry_policy = {"max_retries": None, "interval_max": 0.2, "retry_errors": retry_errors}
    app.conf.broker_transport_options = {
        # What RabbitMQ has not confirmed may be lost with it, whatever the worker does.
        "amqp": {"confirm_publish": True},
        "gcpubsub": {"ack_deadline_seconds": 10},
        "sqs": {"visibility_timeout": 10, "wait_time_seconds": 1},
    }.get(BROKER.split(":")[0], {})
    # The first connection of a process does not follow the retry policy. It would give up after 4 s, or else pause
    # between its attempts for longer than a slot may idle.
    first_connection = {"connect_retries_timeout": 3600, "interval_start": 0.2, "interval_step": 0}
    app.conf.broker_transport_options.update(first_connection if BROKER.startswith("amqp") else {})
    if PLAN["has_quorum_queues"]:
        app.conf.update(task_default_queue_type="quorum", task_default_exchange_type="topic")
        app.conf.update(control_queue_exclusive=True, event_queue_exclusive=True)
        quorum = {"x-queue-type": "quorum"}
        app.conf.task_queues = [Queue(name, Exchange(name, "topic"), name, queue_arguments=quorum) for name in queues]
        app.conf.task_create_missing_queue_type = "quorum"
        app.conf.celeriac_rebalance_quorum = PLAN["has_one_node"]
        app.conf.task_create_missing_queue_exchange_type = "topic"
    app.conf.update(PLAN["settings"] or {})
    app.on_after_finalize.connect(watch_chord_unlock)
    for queue in queues:
        app.task(name=f"on_{queue}.errback", shared=False, ignore_result=True)(errback)
        for name in PLAN["tasks"]:
            if name.startswith(f"on_{queue}."):
                options = {key: value for word in name.split(".") for key, value in OPTIONS.get(word, {}).items()}
                app.task(name=name, bind=True, shared=False, **options)(work)
    return app


def id_of(number: int) -> str:
    return str(UUID(int=random.Random(number).getrandbits(128), version=4))


class Client:
    """The commands of the driver. It reaches the servers without a proxy."""

    def __init__(self) -> None:
        self.calls = json.loads(Path("calls.json").read_text())
        self.apps = [make_app(store, PLAN["queues"]) for store in range(2)]
        self.apps[0].set_default()

    def signature(self, number: int) -> Any:
        call = self.calls[number]
        app, queue = self.apps[call["store"]], call["queue"]
        task = app.tasks[call["task"]].si(number, call["seconds"], call["retries"], call["key"], call["items"])
        options = {name: value for name, value in call["options"].items() if value}
        task.set(task_id=id_of(number), queue=queue, **options)
        return task.on_error(app.tasks[f"on_{queue}.errback"].s(number=number).set(queue=queue))

    def prepare(self) -> None:
        """Creates the tables of SQLAlchemy, which fails if two processes do it at once."""
        for app in self.apps:
            if app.conf.result_backend:
                app.backend.get_task_meta(id_of(0))
        if BROKER.startswith("sqla"):
            with self.apps[0].connection() as connection:
                for name in PLAN["queues"]:
                    connection.default_channel.queue_declare(name)

    def send(self, step: int) -> None:
        def send_job(job: tuple[bool, int, int]) -> None:
            is_chord, first, end = job
            *before, last = map(self.signature, range(first, end))
            last.app.set_current()
            if ".unique." in last.task:
                note("sending", first)
            (chord(before, last, app=last.app) if is_chord else chain(*before, last) if before else last).delay()

        _set_task_join_will_block(True)  # or this client would subscribe to every result
        # One thread would wait for each confirmation, and no backlog would form.
        with ThreadPoolExecutor(4 if BROKER.startswith("amqp") else 1) as threads:
            list(threads.map(send_job, json.loads(Path(f"jobs-{step}.json").read_text())))
        # Google's client publishes on daemon threads, and kombu does not wait for them.
        while publishing := [thread for thread in threading.enumerate() if "Commit" in thread.name]:
            if publishing[0].is_alive():
                publishing[0].join()
        note("sent", step)

    def forget(self) -> None:
        """Forgets results as soon as they are stored. It runs until it is killed."""
        numbers = {id_of(number): number for number, call in enumerate(self.calls) if call["is_forgotten"]}
        while True:
            with contextlib.suppress(redis.RedisError):
                listener = self.apps[0].backend.client.pubsub(ignore_subscribe_messages=True)
                listener.psubscribe("celery-task-meta-*")
                for message in listener.listen():
                    meta = json.loads(message["data"])
                    if meta["status"] == "SUCCESS" and meta["task_id"] in numbers:
                        self.apps[self.calls[numbers[meta["task_id"]]]["store"]].backend.forget(meta["task_id"])
            time.sleep(0.1)

    def collect(self) -> None:
        """Notes the stored states, and empties the broker of the calls that it still has."""
        for number, call in enumerate(self.calls):
            if not call["task"].endswith(".ignored"):
                note("state", number, self.apps[call["store"]].backend.get_task_meta(id_of(number))["status"])
        if not BROKER.startswith(("amqp", "redis")):
            return
        with self.apps[0].connection() as connection:
            channel, left = connection.default_channel, []
            if BROKER.startswith("redis"):
                leases = channel.client.hgetall("unacked").items()
                left = [(json.loads(lease)[0]["headers"], not tag.startswith(b"celeriac")) for tag, lease in leases]
            for name in PLAN["queues"]:
                queue = self.apps[0].amqp.queues[name](channel)
                queue.declare()
                while message := queue.get():
                    left.append((message.headers, False))
        numbers = {id_of(number): number for number in range(len(self.calls))}
        for headers, is_with_celery in left:
            if (headers or {}).get("id") in numbers:
                note("leased" if is_with_celery else "left", numbers[headers["id"]])

    def consume_anew(self) -> None:
        """Has the worker leave its queue, and consume it again."""
        for command in (self.apps[0].control.cancel_consumer, self.apps[0].control.add_consumer):
            if not command("celery", reply=True, timeout=10, limit=1):
                raise SystemExit("the worker does not answer")

    def roll_call(self, workers: int) -> None:
        """Fails unless so many workers answer a ping and send heartbeats."""
        app, heard = self.apps[0], set()
        with app.connection() as connection:
            queue = app.events.Receiver(connection, routing_key="worker.heartbeat").queue
            with connection.Consumer([queue], callbacks=[lambda event, _: heard.add(event["hostname"])], no_ack=True):
                end = time.monotonic() + 5
                while len(heard) < workers and time.monotonic() < end:
                    with contextlib.suppress(TimeoutError):
                        connection.drain_events(timeout=1)
        answers = app.control.ping(timeout=5, limit=workers)
        if len(heard) < workers or len(answers) < workers:
            raise SystemExit(f"heartbeats from {sorted(heard)}, answers from {answers}")


if __name__ == "__main__":
    getattr(Client(), sys.argv[1])(*map(int, sys.argv[2:]))
else:
    app = make_app(int(os.environ["STORE"]), os.environ["CODE"].split(","))
