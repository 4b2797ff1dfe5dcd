"""What becomes of tasks when their worker ends. Each worker is started again afterwards."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from parity.bodies import returns, waits
from parity.situation import HOLDING, Situation, Step, Worker
from parity.steps import ends, is_killed, is_told_to_shut_down, lets_tasks_end, logs, records_tasks, sends, starts

LATE = {"acks_late": True}
COLD = "Nothing retries a cancelled task, so the next worker of celeriac fails it."
#: Long enough for a task that ends when it may.
SOFT = {"worker_soft_shutdown_timeout": 3}
ON_IDLE = {**SOFT, "worker_enable_soft_shutdown_on_idle": True}


def worker(name: str, *steps: Step, **fields: Any) -> Worker:
    """Two processes with a task each, and others behind them."""
    return Worker(name, concurrency=2, steps=[*steps, starts], **fields)


def around(how: str, setting: str, worker: Worker, intended: str = "", lost: str = "") -> Iterator[Situation]:
    """What a worker has when it is told to end: `how` says how."""
    reasons = {"running": intended}
    yield from (
        Situation(
            f"{how}: {title}",
            setting,
            worker,
            body,
            options,
            [call],
            reach=reach,
            end="settled" if reach == "running" else "ended",
            intended=lost if lost and title == "a task runs" else reasons.get(reach, ""),
            shows=["exit code"] if title == "a task runs" else [],
        )
        for title, body, options, call, reach in (
            ("a task runs", waits, {}, {}, "running"),
            ("a task with acks_late runs", waits, LATE, {}, "running"),
            ("a task waits for its ETA", returns, {}, {"countdown": 12}, "received"),
            ("a task waits for a process", returns, {}, {}, "delivered"),
        )
    )


WARM = logs("Warm shutdown")

SITUATIONS = [
    *around("warm shutdown (SIGTERM)", "SIGTERM", worker("warm", sends("SIGTERM"), WARM, lets_tasks_end, ends)),
    *around(
        "warm shutdown, worker_prefetch_multiplier=4",
        "SIGTERM",
        worker("warm and holding", sends("SIGTERM"), WARM, lets_tasks_end, ends, settings=HOLDING),
    ),
    *around("Ctrl+C once (SIGINT)", "SIGINT", worker("interrupted", sends("SIGINT"), WARM, lets_tasks_end, ends)),
    *around(
        "control shutdown",
        "control",
        worker("told to shut down", is_told_to_shut_down, logs("Got shutdown from remote"), lets_tasks_end, ends),
    ),
    *around("cold shutdown (SIGQUIT)", "SIGQUIT", worker("cold", sends("SIGQUIT"), ends, lets_tasks_end), lost=COLD),
    *around(
        "cold after warm shutdown (SIGTERM, SIGQUIT)",
        "SIGQUIT",
        worker("warm and cold", sends("SIGTERM"), WARM, sends("SIGQUIT"), ends, lets_tasks_end),
        lost=COLD,
    ),
    *around(
        "SIGTERM with REMAP_SIGTERM=SIGQUIT",
        "REMAP_SIGTERM",
        worker("remapped", sends("SIGTERM"), ends, lets_tasks_end, environment={"REMAP_SIGTERM": "SIGQUIT"}),
        lost=COLD,
    ),
    *around(
        "soft shutdown, tasks end in time",
        "worker_soft_shutdown_timeout",
        worker("soft in time", sends("SIGQUIT"), logs("Initiating Soft Shutdown"), lets_tasks_end, ends, settings=SOFT),
        "Celery tells monitors that the task was cancelled, although it ended in time.",
    ),
    *around(
        "soft shutdown, tasks do not end in time",
        "worker_soft_shutdown_timeout",
        worker("soft too late", sends("SIGQUIT"), ends, lets_tasks_end, settings=SOFT),
        lost=COLD,
    ),
    Situation(
        "soft shutdown of an idle worker: a task waits for its ETA",
        "worker_enable_soft_shutdown_on_idle",
        worker("soft on idle", sends("SIGQUIT"), logs("Initiating Soft Shutdown"), ends, settings=ON_IDLE),
        returns,
        {},
        [{"countdown": 12}],
        reach="received",
        end="ended",
        shows=["exit code"],
    ),
    *around(
        "SIGKILL of the worker and its processes",
        "task_acks_late",
        worker("failed", records_tasks, is_killed, lets_tasks_end, own_options=["-l", "debug"]),
        lost="The next worker of celeriac fails the task of a dead worker.",
    ),
]
