"""Sends generated values on the ways of `WAYS`, and prints what arrives."""

import json
import os
import subprocess
import time
from datetime import datetime, timedelta, timezone
from uuid import UUID

from celery import Celery, beat, bootsteps, signals
from celery.exceptions import Reject
from celery.worker.control import control_command
from generated import AMQP, JSON, PICKLE, STANDARD_JSON, Box, generate, shown
from kombu import compression

WAYS = os.environ["WAYS"].split()
SERIALIZER = os.environ.get("SERIALIZER", "json")
BROKER = os.environ["CELERY_BROKER_URL"][:4]
IS_AMQP = BROKER == "amqp"
PATIENCE = 60

BODY = generate(PICKLE if SERIALIZER == "pickle" else JSON)
HEADERS = generate({"amqp": AMQP, "sqla": STANDARD_JSON}.get(BROKER, JSON))
STAMP = {"amqp": datetime(2026, 1, 2), "sqla": 2**64}.get(BROKER, Box(UUID(int=1)))
#: Celery's own headers and properties, with types that it does not check.
ODD = {"id": 7, "root_id": STAMP, "parent_id": [1], "retries": "3", "group_index": 0.5, "argsrepr": "('\udc80',)"}
ODD_PROPERTIES = {} if IS_AMQP else {"correlation_id": STAMP, "reply_to": 5, "priority": "3"}

compression.register(lambda data: data[::-1], lambda data: data[::-1], "application/x-reversed")

app = Celery("proj")
app.conf.update(task_serializer=SERIALIZER, event_serializer=SERIALIZER, accept_content=[SERIALIZER])
app.conf.update(task_ignore_result=True, celeriac_keep_failed=True, celeriac_max_deliveries=3)
app.conf.update(control_queue_exclusive=IS_AMQP, event_queue_exclusive=IS_AMQP)
app.conf.update(worker_enable_remote_control="command" in WAYS, shop={"opens": timedelta(hours=8), "password": "x"})
app.conf.task_default_queue = os.path.basename(os.getcwd())  # both programs use one server for SQS


def options():
    stamps = {f"s{name}": value for name, value in HEADERS.items() if value is not None}
    return {"headers": dict(HEADERS), "stamped_headers": list(stamps), **stamps, **HEADERS}


app.conf.beat_schedule = {
    way: {
        "task": "proj.look",
        "args": [way],
        "kwargs": BODY,
        "options": options(),
        "schedule": 3600,
        "last_run_at": datetime.now(timezone.utc) - timedelta(seconds=3600),
    }
    for way in {"scheduled", "own_scheduler"} & {*WAYS}
}


class OwnScheduler(beat.Scheduler):
    pass


def record(way, **places):
    found = {f"{place} {name}": shown(value) for place, values in places.items() for name, value in values.items()}
    app.backend.client.rpush(way, json.dumps(found))


def ours(values):
    return {name: values[name] for name in BODY if name in values}


@app.task(bind=True, acks_late=True, reject_on_worker_lost=True)
def look(self, way, **arguments):
    request = self.request
    if app.backend.client.incr(f"runs of {way}") == 1:
        if way == "retried":
            raise self.retry(countdown=0)
        if way == "requeued":
            raise Reject(requeue=True)
        if way == "crashed":
            os._exit(1)
        if way == "kept":
            raise ValueError
    places = {"header": ours(vars(request)), "stamp": request.stamps or {}, "option": ours(request.properties)}
    if way == "odd_headers":
        everything = {**vars(request), **request.delivery_info}
        places = {"request": {name: everything[name] for name in [*ODD, *ODD_PROPERTIES]}}
    record(way, argument=arguments, **places)


@control_command()
def echo(state, **arguments):
    return {"argument": {name: shown(value) for name, value in arguments.items()}, "reply": BODY}


@control_command()
def announce(state):
    state.consumer.event_dispatcher.send("worker-values", **BODY)


class Candidate(bootsteps.StartStopStep):
    requires = ("celery.worker.consumer.gossip:Gossip",)

    def start(self, consumer):
        app.clock.sort_heap = min  # kombu's fails with a single candidate
        consumer.gossip.election_handlers["values"] = lambda action: record("election", action=action)


if "election" in WAYS:
    app.steps["consumer"].add(Candidate)


@signals.worker_init.connect
def create_queue(**_):
    """kombu fails when its worker and its scheduler create the queue in SQL at once."""
    if BROKER == "sqla":
        with app.connection() as connection:
            app.amqp.queues[app.conf.task_default_queue](connection.default_channel).declare()


@signals.task_revoked.connect
def note_revoked(request, **_):
    record("revoked", header=ours(vars(request)), stamp=request.stamps)


def ask(command, **arguments):
    (reply,) = app.control.broadcast(command, arguments, reply=True, limit=1, timeout=PATIENCE)
    return reply.popitem()[1]


def until(find):
    end = time.monotonic() + PATIENCE
    while not (found := find()):
        assert time.monotonic() < end
        time.sleep(0.1)
    return found


def publish(body, **more):
    queue = app.amqp.queues[app.conf.task_default_queue]
    with app.producer_or_acquire() as producer:
        producer.publish(body, exchange=queue.exchange, routing_key=queue.routing_key, declare=[queue], **more)


def failed(*words):
    command = [os.environ["PROGRAM"], "failed", *words]
    return subprocess.check_output(command, text=True)


def receive_event():
    def on_event(event):
        record("event", field=ours(event))
        receiver.should_stop = True

    receiver = app.events.Receiver(app.connection(), handlers={"worker-values": on_event})
    receiver.wakeup_workers = lambda **_: None
    receiver.on_iteration = lambda: app.control.broadcast("announce")  # Redis drops it until the receiver subscribes
    receiver.capture(timeout=PATIENCE)


def send(way):
    call = {"task": look.name, "id": way}
    if way == "protocol_1":
        publish({**call, "args": [way], "kwargs": BODY})
    elif way == "hybrid":
        publish({"args": [way], "kwargs": BODY}, headers={**call, **HEADERS})
    elif way == "odd_headers":
        publish([[way], {}, {}], headers={**call, **ODD}, **ODD_PROPERTIES)
    elif way == "compressed":
        look.apply_async([way], BODY, compression="application/x-reversed")
    elif way == "command":
        record(way, **ask("echo", **BODY))
    elif way == "event":
        receive_event()
    elif way == "election":
        app.control.election("first", "values", BODY)
    elif way == "inspected":
        look.apply_async([way], BODY, countdown=600)
        record(way, argument=until(lambda: ask("scheduled"))[0]["request"]["kwargs"])
    elif way == "revoked":
        ask("revoke_by_stamped_headers", headers={"tenant": STAMP})
        look.apply_async(["not revoked"], headers=dict(HEADERS), stamped_headers=["tenant"], tenant=STAMP)
    elif way == "conf":
        record(way, shop=ask("conf")["shop"])
    elif way not in app.conf.beat_schedule:
        look.apply_async([way], BODY, countdown=0.5 if way == "delayed" else None, **options())
    if way == "kept":
        until(lambda: look.name in failed("list"))
        failed("retry", "--all")


def main():
    arrived = {}
    for way in WAYS:
        send(way)
        found = app.backend.client.blpop(way, PATIENCE)
        assert found, f"nothing has arrived: {way}"
        arrived[way] = json.loads(found[1])
    print(json.dumps(arrived))
