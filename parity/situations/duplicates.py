"""Messages that come twice."""

from __future__ import annotations

from typing import Any

from parity.bodies import in_turn, raises, requeues, returns, waits
from parity.situation import Options, Situation, Worker
from parity.situations.connection_loss import SKIPPED
from parity.steps import cuts, gets_tasks_again, lets_tasks_end, passes

D = "worker_deduplicate_successful_tasks"
LATE = {"acks_late": True}
ONCE = {D: True}


def twice(task_id: str) -> list[Options]:
    """Two messages of one task."""
    return [{"task_id": task_id}] * 2


def cut(name: str, **settings: Any) -> Worker:
    """One process, whose task comes again while it runs. The pause lets the worker read that delivery."""
    return Worker(name, settings=settings, concurrency=1, steps=[cuts, gets_tasks_again, passes(2), lets_tasks_end])


SITUATIONS = [
    Situation("the same id is sent twice", "task_id", Worker("twice"), returns, calls=twice("same"), end="both"),
    Situation(
        "the same id is sent twice, deduplication is on",
        D,
        Worker("twice, once", settings=ONCE),
        returns,
        LATE,
        calls=twice("same"),
        end="both",
    ),
    Situation(
        "acks_late, the connection is lost while the task runs",
        D,
        cut("again"),
        waits,
        LATE,
        reach="running",
        end="settled",
        intended=SKIPPED,
    ),
    Situation(
        "the connection is lost while the task runs, deduplication is on",
        D,
        cut("not again", **ONCE),
        waits,
        LATE,
        reach="running",
        end="settled",
        intended=SKIPPED,
    ),
    Situation(
        "the connection is lost while the task runs and then fails, deduplication is on",
        D,
        cut("failed again", **ONCE),
        in_turn(lambda task: raises(waits(task) and task), returns),
        LATE,
        reach="running",
        end="settled",
        intended="The redelivered task waits for its first run, and returns to its queue when that fails.",
    ),
    Situation(
        "deduplication is on, Reject(requeue=True) once",
        D,
        Worker("rejected, once", settings=ONCE),
        in_turn(requeues, returns),
        LATE,
    ),
]
