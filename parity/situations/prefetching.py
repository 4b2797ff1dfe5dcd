"""How many messages a worker holds, and who waits behind whom."""

from __future__ import annotations

from collections.abc import Sequence

from parity.bodies import returns, waits
from parity.situation import Options, Situation, Worker
from parity.steps import lets_tasks_end

M = "worker_prefetch_multiplier"
LATE = {"acks_late": True}
MANY: Sequence[Options] = ({},) * 20


def busy(name: str, *options: str, **settings: object) -> Worker:
    """Two processes, each of which has a task until the others were looked at."""
    return Worker(name, options, settings, concurrency=2, steps=[lets_tasks_end])


def taken(title: str, setting: str, worker: Worker, least: int, intended: str = "") -> Situation:
    """Twenty tasks that all wait."""
    task = LATE if "late" in title else {}
    return Situation(
        title, setting, worker, waits, task, MANY, reach=f"taken {least}", shows=["taken"], intended=intended
    )


SITUATIONS = [
    taken("2 processes, 20 long tasks", M, busy("four each"), 10),
    taken("2 processes, 20 long tasks, acks_late", M, busy("four each late"), 8),
    taken("worker_prefetch_multiplier=4", M, busy("four set", worker_prefetch_multiplier=4), 10),
    taken("worker_prefetch_multiplier=1", M, busy("one each", worker_prefetch_multiplier=1), 4),
    taken("worker_prefetch_multiplier=1, acks_late", M, busy("one each late", worker_prefetch_multiplier=1), 2),
    taken("worker_prefetch_multiplier=0, acks_late", M, busy("no limit", worker_prefetch_multiplier=0), 20),
    taken(
        "--prefetch-multiplier=2, acks_late", "--prefetch-multiplier", busy("option", "--prefetch-multiplier", "2"), 4
    ),
    taken("--autoscale=4,2, acks_late", "--autoscale", busy("scaled", "--autoscale", "4,2"), 16),
    taken(
        "worker_disable_prefetch, acks_late",
        "worker_disable_prefetch",
        busy("disabled", worker_disable_prefetch=True),
        2,
        "Celery ignores it on RabbitMQ.",
    ),
    Situation(
        "a long task, and short ones that are sent after it",
        "-O",
        busy("one long"),
        waits,
        reach="running",
        note="`-O default` is `-O fair`.",
    ),
    Situation("the short tasks, which end while the long one runs", "-O", busy("one long"), returns, calls=[{}] * 10),
    Situation(
        "more tasks wait for their ETA than are prefetched",
        "countdown",
        busy("waiting"),
        returns,
        calls=[{"countdown": 8}] * 12,
        reach="sent",
    ),
    Situation("a task behind them that can run", "countdown", busy("waiting"), returns, shows=["delay"]),
]
