"""Two tasks that share a key for each tenant, one of them with a rate. As a script it sends a range of calls."""

import os
import sys
import time
from pathlib import Path

from celery import Celery

BROKER = os.environ["CELERY_BROKER_URL"]
KEY = {"concurrency_limit": 1, "concurrency_key": "tenant:{tenant}", "unique": True}

app = Celery("tenants")
app.conf.celeriac_limits_url = BROKER if BROKER.startswith("redis") else "sqlite:limits.sqlite"


def note(line):
    with Path("runs").open("a") as file:
        file.write(f"{line}\n")


def work(tenant, number):
    note(f"{tenant} start {number}")
    while not Path("proceed").exists():
        time.sleep(0.05)
    time.sleep(0.05)
    note(f"{tenant} end {number}")


TASKS = [app.task(name="edit", **KEY)(work), app.task(name="load", global_rate_limit="30/s", **KEY)(work)]

if __name__ == "__main__":
    for number in range(*map(int, sys.argv[1:])):
        TASKS[number % 2].delay(number % 5, number)
