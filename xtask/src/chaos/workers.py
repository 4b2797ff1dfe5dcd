"""Long tasks in chains and chords, and a count from outside of those that never end."""

from __future__ import annotations

import json
import os
import random
import sys
import time
from pathlib import Path
from typing import Any

from celery import Celery, chain, chord
from celery._state import _set_task_join_will_block

app = Celery("workers", broker=os.environ["BROKER"], backend=os.environ["BACKEND"])
app.conf.update(broker_connection_retry_on_startup=True, task_track_started=True, worker_prefetch_multiplier=1)
app.conf.task_publish_retry_policy = {"max_retries": None, "interval_start": 0.1, "interval_max": 0.2}
if os.environ["BROKER"].startswith("amqp"):
    app.conf.broker_transport_options = {"confirm_publish": True}
# Kills come every few seconds here, so the default of a minute would only prolong the round.
app.conf.celeriac_recovery_backoff = 2
#: The tasks of a chain and a chord, and how long an early task may go unnoticed, in seconds.
SET, UNNOTICED = 5, 1.0


def note(file: str, *words: Any) -> None:
    with open(file, "a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


def read(file: str) -> list[list[str]]:
    return [line.split() for line in Path(file).read_text().splitlines()] if Path(file).exists() else []


def work(task: Any, *_: Any) -> None:
    note("starts", task.request.id, task.request.hostname, time.time())
    time.sleep(random.uniform(2, 10))


early = app.task(name="early", bind=True)(work)
late = app.task(name="late", bind=True, acks_late=True)(work)


@app.task(name="errback")
def errback(request: Any, error: Exception, traceback: Any) -> None:
    note("errors", request.id, type(error).__name__)


def send(tasks: int) -> None:
    _set_task_join_will_block(True)  # or this client would subscribe to every result
    for number in range(tasks // SET):
        task = (early, late)[number % 2]
        steps = [task.s().on_error(errback.s()) for _ in range(SET)]
        ids = [step.freeze().id for step in steps]
        chain(*steps[:2]).delay()
        chord(steps[2:4], steps[4]).delay()
        note("workflows", task.name, *ids[:2])
        note("workflows", task.name, *ids[2:])


def count() -> dict[str, Any]:
    """A workflow is excused if a worker was killed within the first second of one of its early tasks."""
    kills = {name: float(moment) for name, moment in read("kills")}
    starts = read("starts")
    # For each task: who ran it, and the seconds from its start to that worker's kill.
    lives: dict[str, list[tuple[str, float | None]]] = {}
    for id, worker, moment in starts:
        lives.setdefault(id, []).append((worker, kills[worker] - float(moment) if worker in kills else None))
    unnoticed = {id for id, runs in lives.items() if any(age is not None and age < UNNOTICED for _, age in runs)}
    unfinished = []
    started = [id for id, *_ in starts]
    tally = dict.fromkeys(("open", "excused", "late failed", "early twice"), 0)
    for kind, *ids in read("workflows"):
        results = [app.AsyncResult(id) for id in ids]
        if not all(result.ready() for result in results):
            is_excused = kind == "early" and unnoticed.intersection(ids)
            tally["excused" if is_excused else "open"] += 1
            if not is_excused:
                unfinished.append([kind, *((result.state, lives.get(result.id)) for result in results)])
        tally["late failed"] += kind == "late" and any(result.failed() for result in results)
        tally["early twice"] += kind == "early" and any(started.count(id) > 1 for id in set(ids) - unnoticed)
    verdicts = {id for id, error in read("errors") if error == "WorkerLostError"}
    return {**tally, "starts": len(starts), "verdicts": len(verdicts), "unfinished": unfinished[:10]}


if __name__ == "__main__":
    if sys.argv[1] == "send":
        send(int(sys.argv[2]))
    else:
        print(json.dumps(count()))
