"""The app of a deployment. Tasks note in a file what they do, whatever becomes of their worker."""

from __future__ import annotations

import asyncio
import json
import os
import select
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from celery import Celery
from celery.exceptions import Ignore, Reject
from kombu import Exchange, Queue
from kombu.utils import functional

PLAN = json.loads(Path("plan.json").read_text())
BROKER = os.environ["BROKER"]
NOTES = os.open("notes", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
HAS_HOLDERS = any(".holds" in name for name in PLAN["tasks"])
#: A play has to end even if the delivery limit does not hold.
REFUSALS = 50
ONE_AT_ONCE = {"concurrency_limit": 1, "concurrency_key": "key:{key}"}
#: What the words in the name of a task mean.
OPTIONS: dict[str, dict[str, Any]] = {
    # Without the second option, a task fails for good when its process is killed.
    "late": {"acks_late": True, "reject_on_worker_lost": True},
    "resumable": {"resumable": True, "acks_late": True, "reject_on_worker_lost": True},
    "ignored": {"ignore_result": True},
    "concurrency": ONE_AT_ONCE,
    "rate": {**ONE_AT_ONCE, "global_rate_limit": "20/s", "global_rate_key": "key:{key}"},
    "unique": {"unique": True, "unique_key": "key:{key}", "unique_group": "all"},
    "throttle": {"rate_limit": "50/s"},
}

sys.path.append(PLAN["package"])  # for clients and Celery's workers
if "cluster:" in BROKER:
    __import__("celeriac.redis")
if BROKER.startswith("postgresql"):
    __import__("celeriac.postgres")
    if timeouts := (PLAN["settings"] or {}).pop("broker_transport_options", None):
        # These are redis-py's, and libpq has its own names for them.
        BROKER += "?connect_timeout={socket_connect_timeout}&tcp_user_timeout={socket_timeout}000".format(**timeouts)

each: Any = None
if any(".resumable." in name for name in PLAN["tasks"]):
    each = __import__("celeriac").each

if "FAKETIME_TIMESTAMP_FILE" in os.environ:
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


def work(task: Any, number: int, seconds: float, retries: int, key: int | None, items: int, **_: Any) -> int:
    with own_lock(task, number), noted_run(task, number, retries) as run:
        is_stuck = sticks(number)
        while is_held(task, is_stuck):
            time.sleep(0.03)
        if items and each:
            for item in each_of(items):
                time.sleep(seconds / items)
                note(f"item-{item}", *run)
        else:
            with watched_state(task, number):
                time.sleep(seconds)
    return number


async def async_work(
    task: Any, number: int, seconds: float, retries: int, key: int | None, items: int, **_: Any
) -> int:
    with own_lock(task, number), noted_run(task, number, retries) as run:
        is_stuck = sticks(number)
        while is_held(task, is_stuck):
            await asyncio.sleep(0.03)
        if items and each:
            async for item in each_of(items):
                await asyncio.sleep(seconds / items)
                note(f"item-{item}", *run)
        else:
            with watched_state(task, number):
                await asyncio.sleep(seconds)
    return number


def work_in_new_loop(
    task: Any, number: int, seconds: float, retries: int, key: int | None, items: int, **_: Any
) -> int:
    return asyncio.run(async_work(task, number, seconds, retries, key, items))


@contextmanager
def noted_run(task: Any, number: int, retries: int) -> Iterator[tuple[Any, ...]]:
    """Notes the start and the end of a run, and then retries, fails or replaces itself if the call asks for it."""
    run = (number, task.request.retries, os.environ["LIFE"], os.getpid())
    note("start", *run)
    if task.request.delivery_info.get("redelivered"):
        note("redelivered", number)
    try:
        yield run
    except BaseException as error:
        if type(error).__name__ == "Interrupted":
            note("pause", *run)
        raise
    note("end", *run)
    if number in PLAN["refusing"] and Path("notes").read_text().count(f"start {number} ") <= REFUSALS:
        raise Reject(requeue=True)
    if task.request.retries < retries:
        # With delayed delivery, Celery would send it to the default queue.
        task.retry(countdown=PLAN["retry_after"], queue=task.name.split(".")[0].removeprefix("on_"))
    if number in PLAN["failing"]:
        raise ValueError("as planned")
    if replacement := task.request.kwargs.get("replacement"):
        task.replace(task.app.signature(replacement))


@contextmanager
def own_lock(task: Any, number: int) -> Iterator[None]:
    """As in Celery's cookbook, it expires before the visibility timeout."""
    if number not in PLAN["locking"]:
        yield
        return
    lock, seconds = Path(f"lock-{number}"), (PLAN["visibility_timeout"] or 3600) * 0.8
    if lock.exists() and time.time() < lock.stat().st_mtime + seconds:
        note("locked", number)
        raise Ignore
    lock.touch()
    try:
        yield
        task.app.send_task("nothing", queue="unread", ignore_result=True)
    finally:
        lock.unlink(missing_ok=True)


def sticks(number: int) -> bool:
    """Whether this is the first run of a call that hangs once."""
    mark = Path(f"stuck-{number}")
    if number not in PLAN["sticking"] or mark.exists():
        return False
    mark.touch()
    return True


def is_held(task: Any, is_stuck: bool) -> bool:
    if is_stuck and os.path.exists("over"):
        raise Reject(requeue=True)
    return is_stuck or ((".holds" in task.name or not HAS_HOLDERS) and os.path.exists("gate"))


def each_of(items: int) -> Any:
    return each("items", lambda after: range(0 if after is None else after + 1, items))


@contextmanager
def watched_state(task: Any, number: int) -> Iterator[None]:
    """A caller gets a failure that is stored during this run, although the run's result replaces it in the end."""
    before = task.name.endswith(".again") and task.backend.get_state(task.request.id)
    yield
    if before and before != task.backend.get_state(task.request.id) == "FAILURE":
        note("errback", number, "StoredFailure")


def errback(request: Any, error: Any = None, traceback: Any = None, *, number: int) -> None:
    note("errback", number, type(error).__name__)


def confirm_sends(app: Celery) -> None:
    """Has the app retry a send until the broker has the message, so that a lost one is the worker's fault."""
    from redis.exceptions import OutOfMemoryError

    # kombu gives up at the second refusal of a full Redis unless it is told otherwise. Celery 5.7 takes `None` for
    # three retries when it sends a callback.
    app.conf.task_publish_retry_policy = {"max_retries": 9999, "interval_max": 0.2, "retry_errors": (OutOfMemoryError,)}
    if BROKER.startswith("amqp"):
        # The first connection of a process does not follow the retry policy. It would give up after 4 s, or else pause
        # between its attempts for longer than a slot may idle.
        first_connection = {"connect_retries_timeout": 3600, "interval_start": 0.2, "interval_step": 0}
        app.conf.broker_transport_options = {"confirm_publish": True, **first_connection}


def make_app(store: int, queues: list[str]) -> Celery:
    """It has the tasks of these queues, and the result store with this number."""
    app = Celery("tasks", broker=BROKER, backend=os.environ.get("BACKEND", "").replace("NUMBER", str(store)) or None)
    app.conf.update(broker_connection_retry_on_startup=True, broker_connection_max_retries=None)
    if "cluster:" in BROKER:  # it has one database, and with the broker's tag the results meet its faults
        app.conf.result_backend_transport_options = {"global_keyprefix": f"{{celeriac}}{store}"}
    app.conf.broker_transport_options = {
        "gcpubsub": {"ack_deadline_seconds": 10},
        "sqs": {"visibility_timeout": 10, "wait_time_seconds": 1},
    }.get(BROKER.split(":")[0], {})
    if PLAN["visibility_timeout"]:
        app.conf.broker_transport_options = {"visibility_timeout": PLAN["visibility_timeout"]}
    if PLAN["confirms"]:
        confirm_sends(app)
    if PLAN["has_exclusive_queues"] and BROKER.startswith("amqp"):
        app.conf.update(control_queue_exclusive=True, event_queue_exclusive=True)
    if fleeting := PLAN["fleeting_queue"]:
        app.conf.task_queues = [Queue(name, Exchange(name), name, auto_delete=name == fleeting) for name in queues]
    if PLAN["has_quorum_queues"]:
        app.conf.update(task_default_queue_type="quorum", task_default_exchange_type="topic")
        limit = {"x-delivery-limit": PLAN["delivery_limit"]} if PLAN["delivery_limit"] else {}
        quorum = {"x-queue-type": "quorum", **limit}
        app.conf.task_queues = [Queue(name, Exchange(name, "topic"), name, queue_arguments=quorum) for name in queues]
        app.conf.task_create_missing_queue_type = "quorum"
        app.conf.task_create_missing_queue_exchange_type = "topic"
    app.conf.update(PLAN["settings"] or {})
    function = globals()[os.environ.get("TASK_FUNCTION", "work")]
    for queue in queues:
        app.task(name=f"on_{queue}.errback", shared=False, ignore_result=True)(errback)
        for name in PLAN["tasks"]:
            if name.startswith(f"on_{queue}."):
                options = {key: value for word in name.split(".") for key, value in OPTIONS.get(word, {}).items()}
                app.task(name=name, bind=True, shared=False, **options)(function)
    return app


if "LIFE" in os.environ:
    app = make_app(int(os.environ["STORE"]), os.environ["CODE"].split(","))
