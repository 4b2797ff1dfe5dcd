"""The client of a deployment: it sends the calls, and notes what an app could see of them."""

from __future__ import annotations

import contextlib
import gc
import json
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import UUID

from app import BROKER, HAS_HOLDERS, PLAN, make_app, note
from celery import chain, chord
from celery._state import _set_task_join_will_block

CALLS = json.loads(Path("calls.json").read_text())
#: In every second deployment, the ids that are used twice are names.
CHOSEN = {call["id_of"] for call in CALLS} if len(CALLS) % 2 else set()
#: The seconds in which a worker on a busy machine starts a task or answers.
DEADLINE = 60
#: The seconds for which the queues have to stay the same. Celery polls Redis once a second.
SETTLED = 1.5


def id_of(number: int) -> str:
    first = CALLS[number]["id_of"]
    number = number if first is None else first
    if number and CALLS[number - 1]["handoff"] == "Replacement":
        number -= 1
    if number in CHOSEN:
        return f"job-{number}"
    return str(UUID(int=random.Random(number).getrandbits(128), version=4))


def rows(query: str) -> list[Any]:
    """What the broker answers, if it is PostgreSQL."""
    if not BROKER.startswith("postgresql"):
        return []
    import psycopg

    with psycopg.connect(BROKER) as connection:
        return list(connection.execute(query.encode()))


class Client:
    """The commands of the driver. It reaches the servers without a proxy."""

    def __init__(self) -> None:
        self.apps = [make_app(store, PLAN["queues"]) for store in range(2)]
        self.apps[0].set_default()

    def signature(self, number: int) -> Any:
        call = CALLS[number]
        app, queue = self.apps[call["store"]], call["queue"]
        task = app.tasks[call["task"]].si(number, call["seconds"], call["retries"], call["key"], call["items"])
        if PLAN["padding"]:
            task.kwargs["padding"] = "x" * PLAN["padding"]
        options = {name: value for name, value in call["options"].items() if value}
        task.set(task_id=id_of(number), queue=queue, **options)
        if "time_limit" in options:
            return task  # Celery calls the errback of a hard time limit twice, which is no reference
        if call["handoff"] == "Errback":
            return task.on_error(self.signature(number + 1))
        if call["handoff"] == "Callback":
            task.link(self.signature(number + 1))
        if call["handoff"] == "Replacement":
            task.kwargs["replacement"] = self.signature(number + 1)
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

    def send_job(self, job: tuple[bool, int, int]) -> None:
        is_chord, first, end = job
        *before, last = map(self.signature, range(first, end) if CALLS[first]["handoff"] == "Step" else [first])
        last.app.set_current()
        if ".unique." in last.task:
            note("sending", first)
        (chord(before, last, app=last.app) if is_chord else chain(*before, last) if before else last).delay()
        if PLAN["has_policy"]:
            time.sleep(0.03)  # or a quorum queue would overflow before it delivers

    def send(self, step: int) -> None:
        _set_task_join_will_block(True)  # or this client would subscribe to every result
        jobs = json.loads(Path(f"jobs-{step}.json").read_text())
        holders = [job for job in jobs if ".holds" in CALLS[job[1]]["task"]]
        if holders:
            self.hold_slots(holders)
        # Beside free slots, one thread would wait for each confirmation, and no backlog would form.
        with ThreadPoolExecutor(4 if BROKER.startswith("amqp") and not HAS_HOLDERS else 1) as threads:
            list(threads.map(self.send_job, (job for job in jobs if job not in holders)))
        # Google's client publishes on daemon threads, and kombu does not wait for them.
        while publishing := [thread for thread in threading.enumerate() if "Commit" in thread.name]:
            if publishing[0].is_alive():
                publishing[0].join()
        note("sent", step)
        if holders and PLAN["has_census"]:
            time.sleep(PLAN["expiry"])
            self.take_census()
            if revoked := [id_of(number) for number, call in enumerate(CALLS) if call["is_revoked"]]:
                self.apps[0].control.revoke(revoked, reply=True, timeout=DEADLINE, limit=PLAN["workers"])
        elif holders:
            time.sleep(SETTLED)

    def hold_slots(self, holders: list[Any]) -> None:
        for job in holders:
            self.send_job(job)
        end = time.monotonic() + DEADLINE
        while Path("notes").read_text().count("start ") < len(holders):
            if time.monotonic() > end:
                raise SystemExit("the workers do not fill their slots")
            time.sleep(0.05)

    def take_census(self) -> None:
        """Notes what an autoscaler and `inspect` see once the workers take no more."""
        app, lengths = self.apps[0], [-2, -1]
        inspect = app.control.inspect(timeout=DEADLINE, limit=PLAN["workers"])
        with app.connection() as connection:
            queues = [app.amqp.queues[name](connection.default_channel) for name in PLAN["queues"]]
            while len(set(lengths[-3:])) > 1:
                # Celery raises its count for countdowns only when something wakes its loop (`celery/worker/loops.py`).
                inspect.ping()
                time.sleep(SETTLED if lengths[-1] == lengths[-2] else 0)
                # A countdown that ends between the two counts is in neither, so the loop repeats both.
                waiting = rows("SELECT FROM celeriac.message WHERE due_at > now()") if PLAN["queues_countdowns"] else []
                lengths.append(len(waiting) + sum(queue.queue_declare().message_count for queue in queues))
        counts = {"queued": lengths[-1]}
        for kind in ("active", "reserved", "scheduled"):
            counts[kind] = sum(map(len, (getattr(inspect, kind)() or {}).values()))
        if PLAN["queues_countdowns"]:
            counts["queued"] += counts.pop("scheduled")
        note("census", ",".join(f"{kind}={count}" for kind, count in counts.items()))

    def forget(self) -> None:
        """Forgets results as soon as they are stored. It runs until it is killed."""
        import redis

        numbers = {id_of(number): number for number, call in enumerate(CALLS) if call["is_forgotten"]}
        while True:
            with contextlib.suppress(redis.RedisError):
                listener = self.apps[0].backend.client.pubsub(ignore_subscribe_messages=True)
                listener.psubscribe("*celery-task-meta-*")
                for message in listener.listen():
                    meta = json.loads(message["data"])
                    if meta["status"] == "SUCCESS" and meta["task_id"] in numbers:
                        self.apps[CALLS[numbers[meta["task_id"]]]["store"]].backend.forget(meta["task_id"])
            time.sleep(0.1)

    def collect(self) -> None:
        """Notes the stored states, and empties the broker of the calls that it still has."""
        for number, call in enumerate(CALLS):
            if not call["task"].endswith(".ignored") and not call["is_forgotten"]:
                note("state", number, self.apps[call["store"]].backend.get_task_meta(id_of(number))["status"])
        messages = rows("SELECT queue, envelope FROM celeriac.message")
        # Failed tasks are kept in another queue.
        left = [json.loads(envelope)["headers"] for queue, envelope in messages if queue in PLAN["queues"]]
        for headers in self.drain() if BROKER.startswith(("amqp", "redis")) else left:
            # Two calls may have one id, but the first argument is the number.
            if (headers or {}).get("task") in PLAN["tasks"]:
                note("left", headers["argsrepr"][1:].split(",")[0])

    def drain(self) -> list[Any]:
        """Takes all messages from RabbitMQ or Redis, and returns their headers."""
        with self.apps[0].connection() as connection:
            channel, left = connection.default_channel, []
            if BROKER.startswith("redis"):
                unacked = f"{channel.global_keyprefix}unacked"
                left = [json.loads(lease)[0]["headers"] for lease in channel.client.hvals(unacked)]
            for name in PLAN["queues"]:
                queue = self.apps[0].amqp.queues[name](channel)
                queue.declare()
                while message := queue.get():
                    left.append(message.headers)
        return left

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
    gc.freeze()  # or each collection, and the exit, would walk all of Celery's modules
    getattr(Client(), sys.argv[1])(*map(int, sys.argv[2:]))
