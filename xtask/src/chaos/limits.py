"""Tasks of which one may run for each key, and a count from outside of what breaks that."""

from __future__ import annotations

import json
import os
import random
import sys
import time
from collections import defaultdict
from pathlib import Path
from typing import Any, NamedTuple

from celery import Celery

app = Celery("limits", broker=os.environ["BROKER"])
app.conf.update(broker_connection_retry_on_startup=True, celeriac_recovery_backoff=0)
if os.environ["BROKER"].startswith("amqp"):
    app.conf.broker_transport_options = {"confirm_publish": True}
KEYS = 100


def note(*words: Any) -> None:
    with open("runs", "a") as notes:
        notes.write(" ".join(map(str, words)) + "\n")


def read(file: str) -> list[list[str]]:
    return [line.split() for line in Path(file).read_text().splitlines()] if Path(file).exists() else []


@app.task(name="sync", bind=True, acks_late=True, concurrency_limit=1, concurrency_key="crm:{account}")
def sync(task: Any, account: int, number: int, seconds: float) -> None:
    start = time.time()
    note(number, task.request.hostname, start, "-")
    time.sleep(seconds)
    note(number, task.request.hostname, start, time.time())


class Run(NamedTuple):
    start: float
    end: float
    worker: str
    is_killed: bool


def send(tasks: int, seconds: float) -> None:
    """The tasks of each key take about so long together."""
    for number in range(tasks):
        sync.delay(number % KEYS, number, random.uniform(0.5, 1.5) * seconds * KEYS / tasks)


def count(tasks: int) -> dict[str, float]:
    faults = [(kind, worker, float(moment)) for kind, worker, moment in read("faults")]
    kills = {worker: moment for kind, worker, moment in faults if kind == "killed"}
    ends = {(int(number), worker, float(start)): end for number, worker, start, end in read("runs")}
    keys: dict[int, list[Run]] = defaultdict(list)
    for (number, worker, start), end in ends.items():
        is_killed = end == "-" and worker in kills
        last = kills[worker] if is_killed else time.time() if end == "-" else float(end)
        keys[number % KEYS].append(Run(start, last, worker, is_killed))

    def was_frozen(run: Run) -> bool:
        """A task may have got its permit just before the freeze, and start after it."""
        freezes = (moment for kind, worker, moment in faults if kind == "frozen" and worker == run.worker)
        return any(run.start - 14 <= moment <= run.end for moment in freezes)

    tally = {"exceeded": 0.0, "beside a frozen holder": 0.0, "dead holders": 0.0, "free after, s": 0.0}
    for runs in map(sorted, keys.values()):
        for at, run in enumerate(runs):
            for earlier in (one for one in runs[:at] if one.end > run.start):
                tally["beside a frozen holder" if was_frozen(earlier) or was_frozen(run) else "exceeded"] += 1
            if run.is_killed and runs[at + 1 :]:
                tally["dead holders"] += 1
                tally["free after, s"] = max(tally["free after, s"], round(runs[at + 1].start - run.end, 1))
    finished = [number for (number, *_), end in ends.items() if end != "-"]
    return {"lost": tasks - len(set(finished)), "twice": len(finished) - len(set(finished)), **tally}


if __name__ == "__main__":
    if sys.argv[1] == "send":
        send(int(sys.argv[2]), float(sys.argv[3]))
    else:
        print(json.dumps(count(int(sys.argv[2]))))
