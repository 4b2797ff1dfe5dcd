"""The app of Celery and celeriac."""

import os
from typing import Any

from celery import Celery
from tally import count

if "SENTRY" in os.environ:
    import sentry_sdk

    sentry_sdk.init(dsn="", spotlight=False)

app = Celery("celery_app", broker=os.environ["BROKER"], backend=os.environ.get("BACKEND"))
app.conf.update(task_acks_late="ACKS_LATE" in os.environ, broker_connection_retry_on_startup=True)


@app.task
def work(order: Any) -> Any:
    count()
    return order


@app.task
def total(orders: list[Any]) -> int:
    count()
    return len(orders)


@app.task
def fan_out(order: Any, children: int) -> None:
    for _ in range(children):
        work.delay(order)
    count()
