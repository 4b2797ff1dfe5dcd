"""Tasks that run for too long, and processes that have done enough."""

from __future__ import annotations

from typing import Any

from celery.exceptions import SoftTimeLimitExceeded

from parity.bodies import cleans_up, in_turn, returns, sleeps
from parity.situation import Situation, Worker

PLAIN = Worker("time limits", concurrency=12)
OPTIONS = Worker("limits by options", options=["--time-limit", "3", "--soft-time-limit", "1"], concurrency=6)
SETTINGS = Worker("limits by settings", settings={"task_time_limit": 3, "task_soft_time_limit": 1}, concurrency=6)
CHILDREN = Worker("children", options=["--max-tasks-per-child", "2"], concurrency=1)
MEMORY = Worker("memory", options=["--max-memory-per-child", "1000"], concurrency=1)
H, S = "Task.time_limit", "Task.soft_time_limit"
HARD, SOFT = {"time_limit": 1}, {"soft_time_limit": 1}
LATE = {"acks_late": True}
KEPT = {"acks_late": True, "acks_on_failure_or_timeout": False}
TWICE = "Celery reports a hard limit twice, and calls the errbacks twice."


def persists(task: Any) -> None:
    """Does not care for the soft time limit."""
    while True:
        try:
            sleeps(task)
        except SoftTimeLimitExceeded:
            continue


SITUATIONS = [
    Situation("time_limit", H, PLAIN, sleeps, HARD, intended=TWICE),
    Situation("acks_late, time_limit", H, PLAIN, sleeps, {**HARD, **LATE}, intended=TWICE),
    Situation(
        "acks_late, acks_on_failure_or_timeout=False, time_limit once",
        "task_acks_on_failure_or_timeout",
        PLAIN,
        in_turn(sleeps, returns),
        {**HARD, **KEPT},
        intended="Celery reports the failure of a task that runs again.",
    ),
    Situation(
        "acks_late and reject_on_worker_lost, time_limit",
        "task_reject_on_worker_lost",
        PLAIN,
        sleeps,
        {**HARD, **LATE, "reject_on_worker_lost": True},
        intended=TWICE,
    ),
    Situation(
        "time_limit and autoretry_for=(Exception,)",
        "Task.autoretry_for",
        PLAIN,
        sleeps,
        {**HARD, "autoretry_for": (Exception,)},
        intended=TWICE,
    ),
    Situation("soft_time_limit", S, PLAIN, sleeps, SOFT),
    Situation("soft_time_limit, the task catches it and returns", S, PLAIN, cleans_up, SOFT),
    Situation("acks_late, soft_time_limit", S, PLAIN, sleeps, {**SOFT, **LATE}),
    Situation(
        "acks_late, acks_on_failure_or_timeout=False, soft_time_limit",
        "task_acks_on_failure_or_timeout",
        PLAIN,
        sleeps,
        {**SOFT, **KEPT},
    ),
    Situation(
        "soft_time_limit and autoretry_for=(SoftTimeLimitExceeded,)",
        "Task.autoretry_for",
        PLAIN,
        in_turn(sleeps, returns),
        {**SOFT, "autoretry_for": (SoftTimeLimitExceeded,), "default_retry_delay": 0},
    ),
    Situation(
        "both limits, the task ignores the soft one",
        H,
        PLAIN,
        persists,
        {"soft_time_limit": 1, "time_limit": 2},
        intended=TWICE,
    ),
    Situation("time_limit of the call", "time_limit", PLAIN, sleeps, calls=[{"time_limit": 1}], intended=TWICE),
    Situation(
        "soft_time_limit of the call overrides the task's",
        "soft_time_limit",
        PLAIN,
        sleeps,
        {"soft_time_limit": 50},
        calls=[{"soft_time_limit": 1}],
    ),
    Situation("--soft-time-limit=1", "--soft-time-limit", OPTIONS, sleeps),
    Situation("--time-limit, the task ignores the soft one", "--time-limit", OPTIONS, persists, intended=TWICE),
    Situation(
        "--soft-time-limit=1, the task has soft_time_limit=2 and catches it",
        "--soft-time-limit",
        OPTIONS,
        cleans_up,
        {"soft_time_limit": 2},
        shows=["duration"],
    ),
    Situation("task_soft_time_limit", "task_soft_time_limit", SETTINGS, sleeps),
    Situation("task_time_limit, the task ignores the soft one", "task_time_limit", SETTINGS, persists, intended=TWICE),
    Situation(
        "--max-tasks-per-child=2, five tasks",
        "--max-tasks-per-child",
        CHILDREN,
        returns,
        calls=[{}] * 5,
        shows=["processes"],
    ),
    Situation(
        "--max-memory-per-child is less than a process needs, three tasks",
        "--max-memory-per-child",
        MEMORY,
        returns,
        calls=[{}] * 3,
        shows=["processes"],
    ),
]
