"""Sends tasks at an even pace, and prints how many should have run: steady_load.py TASKS_A_SECOND SECONDS"""

import random
import sys
import time
from typing import Any

from celery import chain, chord
from tally import ORDER
from with_celeriac import early, fail, task

#: In seconds.
LONGEST_COUNTDOWN, LONGEST_LAG = 60, 1
#: How often each kind of call is sent.
WEIGHTS = {
    "single": 600,
    "countdown": 150,
    "get": 60,
    "chain": 60,
    "early chain": 40,
    "chord": 50,
    "failing chain": 25,
    "failing chord": 13,
    "revoked": 2,
}


def step(of: Any = task) -> Any:
    return of.si(ORDER, 0)


def send(kind: str, countdown: float) -> int:
    """Returns the number of tasks that will run."""
    if kind == "revoked":
        step().apply_async(countdown=LONGEST_COUNTDOWN).revoke()
        return 0
    signature, tasks = {
        "countdown": lambda: (step().set(countdown=countdown), 1),
        "chain": lambda: (chain(step(), step(), step()), 3),
        "early chain": lambda: (chain(step(early), step(early), step(early)), 3),
        "chord": lambda: (chord([step() for _ in range(5)], step()), 6),
        "failing chain": lambda: (chain(step(), fail.si(), step()), 2),
        "failing chord": lambda: (chord([step(), fail.si()], step()), 2),
    }.get(kind, lambda: (step(), 1))()
    result = signature.delay()
    if kind == "get":
        result.get(timeout=300)
    return tasks


def main(rate: int, seconds: int) -> None:
    dice, due = random.Random(0), time.monotonic()
    end, total = due + seconds, 0
    while (now := time.monotonic()) < end:
        time.sleep(max(0, due - now))
        [kind] = dice.choices(list(WEIGHTS), list(WEIGHTS.values()))
        # The last countdowns end with the load.
        tasks = send(kind, dice.uniform(0, min(LONGEST_COUNTDOWN, end - now)))
        # A slow disk lowers the rate. A burst afterwards would look like growth.
        due = max(due, now - LONGEST_LAG) + tasks / rate
        total += tasks
    print(total)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
