"""The values of the worker's options, after Celery has resolved them from command line, settings and signals."""

from __future__ import annotations

from typing import Any

from billiard import cpu_count

from .values import LARGEST, LIMIT, TIME_LIMIT, Notes, Quantity, Reader, flag, path

#: Each attribute of the worker that the messenger or the children act on, with its setting.
OPTIONS: dict[str, tuple[str, Reader]] = {
    "concurrency": ("worker_concurrency", Quantity(LARGEST, is_whole=True, negative="not set")),
    "disable_rate_limits": ("worker_disable_rate_limits", flag),
    "logfile": ("worker_logfile", path),
    "max_memory_per_child": ("worker_max_memory_per_child", LIMIT),
    "max_tasks_per_child": ("worker_max_tasks_per_child", LIMIT),
    "pidfile": ("worker_pidfile", path),
    "pool_restarts": ("worker_pool_restarts", flag),
    # kombu turns a prefetch count of more than 16 bits into 0, which is no limit (`kombu/common.py`, `QoS.set`).
    "prefetch_multiplier": ("worker_prefetch_multiplier", Quantity(2**16 - 1, is_whole=True, above=0, below=0)),
    "soft_time_limit": ("task_soft_time_limit", TIME_LIMIT),
    "statedb": ("worker_state_db", path),
    "task_events": ("worker_send_task_events", flag),
    "time_limit": ("task_time_limit", TIME_LIMIT),
}


def normalise_options(worker: Any, notes: Notes) -> None:
    """Writes the normalised options back to the worker.

    This has to come before the first child starts: billiard's work loop needs a positive integer or `None` as a limit.
    """
    for option, (setting, read) in OPTIONS.items():
        setattr(worker, option, read(setting, getattr(worker, option, None), notes))
    worker.max_tasks_per_child = worker.max_tasks_per_child or None
    worker.max_memory_per_child = worker.max_memory_per_child or None
    worker.concurrency = worker.concurrency or cpu_count()
