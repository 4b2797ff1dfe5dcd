"""Tasks that may not run too often."""

from __future__ import annotations

from collections.abc import Sequence

from parity.bodies import returns
from parity.situation import Options, Situation, Worker
from parity.steps import commands, ends, ends_first_tasks, revokes, sends

R = "Task.rate_limit"
#: At one a second.
FOUR: Sequence[Options] = ({},) * 4
#: With enough prefetched messages for all that wait.
PLAIN = Worker("rates", settings={"worker_prefetch_multiplier": 0})
OFF = Worker("no rates", settings={"worker_disable_rate_limits": True})
DEFAULT = Worker("default rate", settings={"task_default_rate_limit": "1/s"})
CHANGED = Worker(
    "changed rates",
    steps=[
        commands("rate_limit", task_name="rate_limits.control_rate_limit_sets_a_limit", rate_limit="1/s"),
        commands("rate_limit", task_name="rate_limits.control_rate_limit_removes_the_limit", rate_limit=0),
    ],
)
#: Ends while tasks wait for an hour.
HOURS = Worker(
    "hours", steps=[revokes("the_second_of_two_is_revoked_while_it_waits"), ends_first_tasks, sends("SIGTERM"), ends]
)
FULL = Worker("rates and others", concurrency=1, settings={"worker_prefetch_multiplier": 4})

SITUATIONS = [
    Situation("rate_limit=1/s, four tasks", R, PLAIN, returns, {"rate_limit": "1/s"}, calls=FOUR, shows=["spread"]),
    Situation("rate_limit=60/m, four tasks", R, PLAIN, returns, {"rate_limit": "60/m"}, calls=FOUR, shows=["spread"]),
    Situation(
        "rate_limit=1 (a number), four tasks", R, PLAIN, returns, {"rate_limit": 1}, calls=FOUR, shows=["spread"]
    ),
    Situation("rate_limit=0, four tasks", R, PLAIN, returns, {"rate_limit": 0}, calls=FOUR, shows=["spread"]),
    Situation(
        "acks_late, rate_limit=1/s, four tasks",
        R,
        PLAIN,
        returns,
        {"rate_limit": "1/s", "acks_late": True},
        calls=FOUR,
        shows=["spread"],
    ),
    Situation(
        "rate_limit=1/s, four tasks with the same countdown",
        R,
        PLAIN,
        returns,
        {"rate_limit": "1/s"},
        calls=[{"countdown": 1}] * 4,
        shows=["spread"],
    ),
    Situation(
        "rate_limit=1/s, the third of three expires while it waits",
        "expires",
        PLAIN,
        returns,
        {"rate_limit": "1/s"},
        calls=[{}, {}, {"expires": 1}],
    ),
    Situation(
        "worker_disable_rate_limits",
        "worker_disable_rate_limits",
        OFF,
        returns,
        {"rate_limit": "1/s"},
        calls=FOUR,
        shows=["spread"],
    ),
    Situation("task_default_rate_limit=1/s", "task_default_rate_limit", DEFAULT, returns, calls=FOUR, shows=["spread"]),
    Situation(
        "task_default_rate_limit=1/s, the task has 100/s",
        "task_default_rate_limit",
        DEFAULT,
        returns,
        {"rate_limit": "100/s"},
        calls=FOUR,
        shows=["spread"],
    ),
    Situation(
        "control rate_limit sets a limit", "control", CHANGED, returns, calls=FOUR, when="after", shows=["spread"]
    ),
    Situation(
        "control rate_limit removes the limit",
        "control",
        CHANGED,
        returns,
        {"rate_limit": "1/h"},
        calls=FOUR,
        when="after",
        shows=["spread"],
    ),
    Situation(
        "the worker ends while the second of two waits for its limit",
        R,
        HOURS,
        returns,
        {"rate_limit": "1/h"},
        calls=[{}, {}],
        reach="received",
        end="sent",
    ),
    Situation(
        "acks_late, the worker ends while the second of two waits",
        R,
        HOURS,
        returns,
        {"rate_limit": "1/h", "acks_late": True},
        calls=[{}, {}],
        reach="received",
        end="sent",
    ),
    Situation(
        "the second of two is revoked while it waits",
        R,
        HOURS,
        returns,
        {"rate_limit": "1/h"},
        calls=[{}, {}],
        reach="received",
        end="sent",
        intended="A stopping worker discards a revoked task, because the next one may not know of the revoke.",
    ),
    Situation(
        "as many tasks wait for a limit as are prefetched",
        "worker_prefetch_multiplier",
        FULL,
        returns,
        {"rate_limit": "1/h"},
        calls=[{}] * 5,
        end="left",
        when="before",
    ),
    Situation(
        "a task without a limit behind them", "worker_prefetch_multiplier", FULL, returns, when="before", end="left"
    ),
]
