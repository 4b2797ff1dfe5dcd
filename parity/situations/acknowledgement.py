"""When a message is acknowledged, and what becomes of one that is not."""

from __future__ import annotations

from parity.bodies import (
    dies,
    exits,
    exits_with,
    ignores,
    in_turn,
    is_interrupted,
    lasts,
    raises,
    rejects,
    requeues,
    returns,
    returns_object,
    terminates,
)
from parity.situation import Situation, Worker

PLAIN = Worker("plain", concurrency=6)
LOST = Worker("lost processes", concurrency=6)
ALL_LATE = Worker("all late", settings={"task_acks_late": True})
ALL_KEPT = Worker("failures kept", settings={"task_acks_late": True, "task_acks_on_failure_or_timeout": False})
ALL_LOST = Worker("lost are rejected", settings={"task_acks_late": True, "task_reject_on_worker_lost": True})

EARLY = {"acks_late": False}
LATE = {"acks_late": True}
KEPT = {"acks_late": True, "acks_on_failure_or_timeout": False}
REJECTED = {"acks_late": True, "reject_on_worker_lost": True}

A, F, L = "task_acks_late", "task_acks_on_failure_or_timeout", "task_reject_on_worker_lost"

SHARED = (
    "systemd sends SIGTERM to all processes of a service; celeriac's children leave it to the worker to end them. "
    "`revoke(terminate=True)` ends a task."
)

SITUATIONS = [
    Situation("the task returns", A, PLAIN, lasts, shows=["acknowledged"]),
    Situation("acks_late, the task returns", A, PLAIN, lasts, LATE, shows=["acknowledged"]),
    Situation("acks_late for all tasks, the task returns", A, ALL_LATE, lasts, shows=["acknowledged"]),
    Situation("acks_late for all tasks but this one", A, ALL_LATE, lasts, EARLY, shows=["acknowledged"]),
    Situation("the task raises", A, PLAIN, raises),
    Situation("acks_late, the task raises", A, PLAIN, raises, LATE),
    Situation("acks_late, acks_on_failure_or_timeout=False, the task raises", F, PLAIN, raises, KEPT),
    Situation("acks_late, acks_on_failure_or_timeout=False, the task returns", F, PLAIN, returns, KEPT),
    Situation(
        "acks_on_failure_or_timeout=False without acks_late, the task raises", F, PLAIN, raises, {**KEPT, **EARLY}
    ),
    Situation("acks_on_failure_or_timeout=False for all tasks, the task raises", F, ALL_KEPT, raises),
    Situation("acks_late, the result cannot be serialized", A, PLAIN, returns_object, LATE),
    Situation("the task raises Reject", A, PLAIN, rejects, end="quiet"),
    Situation("acks_late, the task raises Reject", A, PLAIN, rejects, LATE, end="quiet"),
    Situation("the task raises Reject(requeue=True)", A, PLAIN, in_turn(requeues, returns), end="quiet"),
    Situation("acks_late, the task raises Reject(requeue=True) once", A, PLAIN, in_turn(requeues, returns), LATE),
    Situation("the task raises Ignore", A, PLAIN, ignores, end="quiet"),
    Situation("acks_late, the task raises Ignore", A, PLAIN, ignores, LATE, end="quiet"),
    Situation("the task raises SystemExit", A, PLAIN, exits, end="quiet"),
    Situation("acks_late, the task raises SystemExit", A, PLAIN, exits, LATE, end="quiet"),
    Situation("acks_late, the task raises KeyboardInterrupt", A, PLAIN, is_interrupted, LATE, end="quiet"),
    Situation("the process is killed", L, LOST, dies),
    Situation("acks_late, the process is killed", L, LOST, dies, LATE),
    Situation("acks_late, acks_on_failure_or_timeout=False, the process is killed", F, LOST, dies, KEPT),
    Situation(
        "acks_late and reject_on_worker_lost, the process is killed once", L, LOST, in_turn(dies, returns), REJECTED
    ),
    Situation("reject_on_worker_lost without acks_late, the process is killed", L, LOST, dies, {**REJECTED, **EARLY}),
    Situation("reject_on_worker_lost for all tasks, the process is killed once", L, ALL_LOST, in_turn(dies, returns)),
    Situation("reject_on_worker_lost, the task raises", L, ALL_LOST, raises),
    Situation("acks_late, the task calls os._exit(1)", L, LOST, exits_with(1), LATE),
    Situation("acks_late, the task calls os._exit(0)", L, LOST, exits_with(0), LATE),
    Situation("acks_late, the process gets SIGTERM from outside", L, LOST, terminates, LATE, intended=SHARED),
]
