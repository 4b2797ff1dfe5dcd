"""The tasks of `examples/hello.rs` in Python, and ways to hold up the worker's processes."""

import os
import signal
import time
from pathlib import Path
from typing import Any

from celery import Celery, signals

app = Celery("proj")


def hold(name: str) -> None:
    """Blocks while a file of this name exists."""
    while Path(name).exists():
        Path(f"{name}.reached").touch()
        time.sleep(0.05)


def prepare_child(**_: object) -> None:
    hold("hold-init")
    signal.signal(signal.SIGWINCH, lambda *_: hold("hold-child"))
    Path("pids").write_text(f"{os.getppid()} {os.getpid()}")


def noop() -> None:
    pass


def block(seconds: float) -> None:
    time.sleep(seconds)


def fail(message: str) -> None:
    raise ValueError(message)


def flaky(task: Any, times: int) -> None:
    if task.request.retries < times:
        raise task.retry(countdown=0.1)


def crash() -> None:
    os._exit(1)


hold("hold-import")
signals.worker_process_init.connect(prepare_child)
for function in (noop, block, fail, flaky, crash):
    app.task(function, name=f"tasks.{function.__name__}", bind=function is flaky)
for number in range(int(os.environ.get("GENERATED_TASKS", "0"))):
    app.task(noop, name=f'odd "é\\\n{number}')
