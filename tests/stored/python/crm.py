"""An app with a limited task. As a script it calls the task once for each argument, or else the report.

The stored data has keys that derive from the task's name, options and arguments, so none of these may change.
"""

import os
import sys
import time
from pathlib import Path

import celeriac.postgres  # noqa: F401
from celery import Celery

BROKER = os.environ["CELERY_BROKER_URL"]

app = Celery("crm")
app.conf.task_default_queue = "crm"
app.conf.celeriac_limits_url = BROKER if BROKER.startswith(("redis", "postgresql")) else "sqlite:limits.sqlite"


@app.task(acks_late=True, concurrency_limit=1, concurrency_key="crm:{account}", global_rate_limit="100/s", unique=True)
def sync(account, label, fields):
    with Path("started").open("a") as file:
        print(label, file=file)
    while not Path("proceed").exists():
        time.sleep(0.05)
    return label


@app.task(unique=True, unique_period=365 * 86_400)
def report() -> None:
    pass


if __name__ == "__main__":
    for label in sys.argv[1:]:
        if label == "report":
            report.delay()
        else:
            sync.delay(7, label, fields={"tags": ["ä", 1.5, None, True], "active": False})
