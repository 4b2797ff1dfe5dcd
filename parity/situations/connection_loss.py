"""What becomes of tasks when the connection to the broker is lost, and what the worker does then."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from parity.bodies import returns, takes, waits
from parity.situation import Situation, Step, Worker
from parity.steps import (
    cuts,
    deletes,
    finds_broker,
    flows,
    gets_tasks_again,
    lets_tasks_end,
    loses_broker,
    passes,
    stalls,
)

LATE = {"acks_late": True}
B = "broker_connection_retry"
SKIPPED = "The redelivered task waits for its first run, and is skipped because that succeeds."
#: Tasks run until the worker consumes again.
AGAIN = (gets_tasks_again, lets_tasks_end)
#: The broker delivers nothing to the lost connection any more.
SOON = (cuts, passes(2))


def worker(name: str, *steps: Step, concurrency: int = 4, **settings: Any) -> Worker:
    return Worker(name, settings=settings, concurrency=concurrency, steps=steps)


def around(how: str, setting: str, worker: Worker, countdown: int = 8, late: str = SKIPPED) -> Iterator[Situation]:
    """What a worker has when the connection is lost. That is over when the countdown ends."""
    yield Situation(f"{how}: a task runs", setting, worker, waits, reach="running", end="quiet")
    yield Situation(
        f"{how}: a task with acks_late runs",
        setting,
        worker,
        waits,
        LATE,
        reach="running",
        end="quiet",
        intended=late,
    )
    yield Situation(
        f"{how}: a task waits for its ETA",
        setting,
        worker,
        returns,
        calls=[{"countdown": countdown}],
        reach="received",
    )
    yield Situation(f"{how}: a task is sent afterwards", setting, worker, returns, when="after")


def reduced(how: str, worker: Worker) -> Iterator[Situation]:
    """How many messages a worker takes whose processes are still busy with tasks of the lost connection."""
    title, setting = f"the connection is lost, 2 processes are busy{how}", "worker_enable_prefetch_count_reduction"
    yield Situation(
        f"{title}: their tasks",
        setting,
        worker,
        takes(12),
        calls=[{}] * 2,
        reach="running",
        end="quiet",
    )
    yield Situation(
        f"{title}: 20 tasks with acks_late are sent afterwards",
        setting,
        worker,
        returns,
        LATE,
        [{}] * 20,
        when="after",
        shows=["taken"],
    )


CANCELLING = {"worker_cancel_long_running_tasks_on_connection_loss": True}

BUSY = worker("cut busy", cuts, *AGAIN, concurrency=1)

SITUATIONS = [
    *around("the connection is lost", B, worker("cut", cuts, *AGAIN)),
    *around("the broker is away for 3 s", B, worker("away", loses_broker, passes(3), finds_broker, *AGAIN)),
    *around(
        "the connection is lost, tasks are cancelled then",
        "worker_cancel_long_running_tasks_on_connection_loss",
        worker("cancelling", cuts, *AGAIN, **CANCELLING),
        late="Celery tells monitors nothing of the cancelled run.",
    ),
    Situation(
        "the connection is lost: a task runs in the only process",
        B,
        BUSY,
        waits,
        reach="running",
        end="quiet",
    ),
    Situation(
        "the connection is lost: another one waits for the process",
        B,
        BUSY,
        returns,
        reach="delivered",
    ),
    *reduced("", worker("reduced", *SOON, concurrency=2)),
    *reduced(
        ", worker_enable_prefetch_count_reduction=False",
        worker("not reduced", *SOON, concurrency=2, worker_enable_prefetch_count_reduction=False),
    ),
    *around(
        "nothing gets through for 15 s, longer than heartbeats may be missed",
        "broker_heartbeat",
        worker("stalled", stalls, passes(15), flows, *AGAIN, broker_heartbeat=4),
        countdown=25,
    ),
    Situation(
        "the connection is lost, broker_connection_retry=False: a task is sent afterwards",
        B,
        worker("no retry", cuts, broker_connection_retry=False),
        returns,
        when="after",
        patience=8,
        shows=["exit code"],
    ),
    Situation(
        "the broker is away at the start, broker_connection_retry_on_startup=False",
        "broker_connection_retry_on_startup",
        Worker("no broker", settings={"broker_connection_retry_on_startup": False}, before=[loses_broker]),
        returns,
        end="sent",
        when="before",
        shows=["exit code"],
    ),
    Situation(
        "somebody deletes the queue: a task is sent afterwards",
        "task_queues",
        worker("deleted", deletes("celery")),
        returns,
        when="after",
        patience=8,
        intended="Celery's worker does not consume the queue again.",
    ),
]
