"""An app whose settings are the Python expression in the variable SETTINGS."""

import ast
import os
import time
from pathlib import Path

from celery import Celery

app = Celery("proj")
app.conf.update({"broker_connection_retry_on_startup": True, **ast.literal_eval(os.environ.get("SETTINGS", "{}"))})


@app.task
def note(name: str) -> None:
    with Path(f"{name}.notes").open("a") as file:
        file.write("ran\n")


@app.task(acks_late=True)
def fail_when_released(name: str) -> None:
    note(name)
    while not Path(name).exists():
        time.sleep(0.05)
    raise ValueError(name)
