"""The tasks and the client of `cargo xtask bench limits`. The last line of the client's output has its figures."""

from __future__ import annotations

import json
import os
import random
import statistics
import sys
import time
from typing import Any

from celery import Celery
from redis import Redis

if os.environ["CELERY_BROKER_URL"].startswith("postgresql"):
    import celeriac.postgres  # noqa: F401

app = Celery("limitsapp")
app.conf.update(broker_connection_retry_on_startup=True, task_ignore_result=True)
redis: Any = Redis.from_url(os.environ["REDIS"])
#: The seconds of one call, and the starts a second.
SECONDS, RATE = 0.005, 50


def mark() -> None:
    redis.rpush("marks", time.time())


def marks(count: int) -> list[float]:
    seen, progress = 0, time.monotonic()
    while (now := redis.llen("marks")) < count:
        if now > seen:
            seen, progress = now, time.monotonic()
        if time.monotonic() > progress + 60:
            sys.exit(f"only {seen} of {count} tasks have run")
        time.sleep(0.05)
    return sorted(map(float, redis.lrange("marks", 0, -1)))


@app.task(name="locked", bind=True, max_retries=None)
def locked(task: Any, account: int, countdown: float) -> None:
    """The usual way with Celery."""
    lock = redis.lock(f"crm:{account}", timeout=60)
    if not lock.acquire(blocking=False):
        raise task.retry(countdown=countdown * random.uniform(0.5, 1.5))
    try:
        limited(account)
    finally:
        lock.release()


@app.task(name="limited", concurrency_limit=1, concurrency_key="crm:{account}")
def limited(account: int, seconds: float = SECONDS) -> None:
    mark()
    time.sleep(seconds)


rated = app.task(name="rated", global_rate_limit=RATE)(mark)


@app.task(name="hourly", global_rate_limit="1/h")
def hourly() -> None:
    pass


@app.task(name="plain")
def plain(is_marked: bool) -> None:
    if is_marked:
        mark()


def throughput(scenario: str, variant: str, count: int) -> list[float]:
    """The workers start when all tasks are sent."""
    for _ in range(count // 4 if variant == "backlog" else 0):
        hourly.delay()
    for number in range(count):
        # Each account sends its 100 tasks at once, or four accounts take turns.
        account = number // 100 if scenario == "bursts" else number % 4
        if scenario == "unlimited":
            plain.delay(number in (count // 10, count - 1))
        elif scenario == "rate":
            rated.delay()
        elif variant == "global":
            limited.delay(account)
        else:
            locked.delay(account, float(variant))
    print("sent", flush=True)
    if scenario == "unlimited":
        first, last = marks(2)
        return [0.9 * count / (last - first)]
    times = marks(count)
    return [(count - 1) / (times[-1] - times[0])]


def backlog(count: int) -> list[float]:
    """One task holds its key, and the others wait. The worker's memory is read after a tenth, half and all of them."""
    print("sent", flush=True)
    limited.delay(0, 3600)
    for step, size in enumerate((count // 10, 4 * count // 10, count // 2)):
        for _ in range(size):
            limited.delay(0)
        limited.delay(1)
        marks(2 + step)
        print(f"stored {step}", flush=True)
        time.sleep(2)
    waits = []
    for number in range(100):
        sent = time.time()
        limited.delay(1)
        waits.append(1e3 * (marks(5 + number)[-1] - sent))
    return [statistics.median(waits), max(waits)]


if __name__ == "__main__":
    _, row, how, tasks = sys.argv
    print(json.dumps(backlog(int(tasks)) if row == "backlog" else throughput(row, how, int(tasks))))
