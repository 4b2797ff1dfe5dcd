"""An app with a late task that waits for a file. As a script it runs the function that its argument names."""

import sys
import time
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import celeriac.postgres  # noqa: F401
from celery import Celery

FAR = datetime(2126, 1, 1, tzinfo=timezone.utc)

app = Celery("desk")
app.conf.task_default_queue = "desk"
app.conf.celeriac_lost_after = 5


@app.task(name="desk.wait", acks_late=True)
def wait(label: str) -> str:
    Path(label).touch()
    while not Path("desk-proceeds").exists():
        time.sleep(0.05)
    return label


def echo(label: str, queue: str, **options: Any) -> Any:
    return app.signature("tasks.echo", [label], task_id=label, queue=queue, **options)


def send_waiting() -> None:
    echo("ready", "waiting").delay()
    echo("urgent", "waiting", priority=3).delay()
    echo("due", "waiting", countdown=1).delay()
    echo("far", "waiting", eta=FAR).delay()


def send_held() -> None:
    for label, eta in [("running", None), ("far", FAR), ("reserved", None)]:
        wait.apply_async([label], task_id=label, eta=eta)


def send_revoked() -> None:
    for label, eta in [("by-id", None), ("countdown", FAR), ("unheard", None), ("spared", None)]:
        echo(label, "revoked", eta=eta).delay()
    stamped = echo("by-stamp", "revoked")
    stamped.stamp(customer="7")
    stamped.delay()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
