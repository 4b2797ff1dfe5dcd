"""The app of `postgres_workers/faults.rs`. The example `hello` has the same tasks in Rust, but for the last two."""

from __future__ import annotations

import time
from typing import Any

import celeriac.postgres  # noqa: F401
from celery import Celery, Task, signature

app = Celery("proj")


class Hooked(Task):
    def on_success(self, retval: Any, task_id: str, args: Any, kwargs: Any) -> None:
        """With a hook, the result is committed before the task ends."""
        time.sleep(0.005)


@app.task(name="tasks.add")
def add(x: int, y: int) -> int:
    return x + y


@app.task(name="tasks.xsum")
def xsum(numbers: list[int]) -> int:
    return sum(numbers)


@app.task(name="tasks.echo")
def echo(value: Any) -> Any:
    return value


@app.task(name="tasks.sleep")
def sleep(seconds: float) -> float:
    time.sleep(seconds)
    return seconds


@app.task(name="tasks.fail", throws=(ValueError,))
def fail(message: str) -> None:
    raise ValueError(message)


@app.task(name="tasks.flaky", bind=True, max_retries=None)
def flaky(self: Task, times: int) -> int:
    if self.request.retries < times:
        raise self.retry(countdown=0.1)
    return times


@app.task(name="tasks.hooked_add", base=Hooked)
def hooked_add(x: int, y: int) -> int:
    return x + y


@app.task(name="tasks.replace", bind=True)
def replace(self: Task, replacement: dict[str, Any]) -> Any:
    return self.replace(signature(replacement))
