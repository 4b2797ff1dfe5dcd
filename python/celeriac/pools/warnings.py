"""Names the tasks that a pool cannot serve."""

from __future__ import annotations

from typing import Any

from celery.utils.log import worker_logger

from ..coroutines import is_coroutine_task

GREEN = ("gevent", "eventlet")
MAX_NAMES = 10


def warn_of_coroutines(worker: Any) -> None:
    if worker.runner.name in GREEN and (tasks := list(filter(is_coroutine_task, worker.app.tasks.values()))):
        worker_logger.warning("The pool %s cannot run these async def tasks: %s", worker.runner.name, names_of(tasks))


def names_of(tasks: list[Any]) -> str:
    names = sorted(task.name for task in tasks)
    return ", ".join(names[:MAX_NAMES]) + (f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else "")
