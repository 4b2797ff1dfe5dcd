"""Tasks that sleep. As a program, it sends a mix of them and compares their waits with the ideal ones."""

from __future__ import annotations

import heapq
import json
import random
import time
from pathlib import Path
from typing import Any

from celery import Celery, signals

app = Celery("fleetapp")
app.conf.broker_connection_retry_on_startup = True
PROCESSES = 2


def note(file: str, *numbers: float) -> None:
    with open(file, "a") as notes:
        notes.write(" ".join(map(str, numbers)) + "\n")


def read(file: str) -> list[list[float]]:
    lines = Path(file).read_text().splitlines() if Path(file).exists() else []
    return sorted([float(word) for word in line.split()] for line in lines)


@signals.worker_ready.connect
def ready(**_: Any) -> None:
    note("workers", time.time())


@app.task(name="sleep")
def sleep(sent: float, seconds: float) -> None:
    begun = time.time()
    time.sleep(seconds)
    note("runs", sent, begun, time.time())


def mixed() -> list[float]:
    """One task in 25 is long, which keeps the processes busy for about half of the time."""
    dice = random.Random(1)
    places = [dice.randrange(25) for _ in range(12)]
    return [12 if number == place else 0.1 for place in places for number in range(25)]


def ideal(runs: list[list[float]]) -> list[list[float]]:
    """Each task starts as soon as any process is free."""
    free, planned = sorted(moment for (moment,) in read("workers") * PROCESSES), []
    for sent, begun, ended in runs:
        start = max(sent, free[0])
        heapq.heapreplace(free, start + ended - begun)
        planned.append([sent, start, start + ended - begun])
    return planned


def wait(runs: list[list[float]]) -> float:
    return sorted(begun - sent for sent, begun, _ in runs)[len(runs) * 95 // 100]


def span(runs: list[list[float]]) -> float:
    return max(ended for *_, ended in runs) - runs[0][0]


if __name__ == "__main__":
    durations, pause = mixed(), 0.13
    zero = time.time()
    for count, duration in enumerate(durations):
        time.sleep(max(0, zero + count * pause - time.time()))
        sleep.delay(time.time(), duration)
    while len(real := read("runs")) < len(durations):
        time.sleep(0.1)
    Path("figures").write_text(json.dumps([wait(real), wait(ideal(real)), span(real), span(ideal(real))]))
