"""Tasks that are too old to run."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

from parity.bodies import returns, takes, waits
from parity.situation import HOLDING, Message, Situation, Worker
from parity.steps import lets_tasks_end, passes

#: A message that has expired already is dropped unless a consumer has room at that instant. These come in a burst,
#: where only a fixed count has room for each.
PLAIN = Worker("expiries", settings=HOLDING)
#: One process, which is busy until the tasks behind it have expired.
BUSY = Worker("busy", settings=HOLDING, concurrency=1, steps=[passes(2), lets_tasks_end])
FULL = Worker("full", concurrency=1, steps=[passes(2), lets_tasks_end])
BERLIN = Worker("expiries in Berlin", settings={**HOLDING, "timezone": "Europe/Berlin"})
E = "expires"


def at(seconds: float, **fields: Any) -> Mapping[str, Any]:
    return {E: datetime.now(timezone.utc) + timedelta(seconds=seconds), **fields}


SITUATIONS = [
    Situation("expired before the worker receives it", E, PLAIN, returns, calls=[{E: 0.01}], when="before", end="sent"),
    Situation(
        "acks_late, expired before the worker receives it",
        E,
        PLAIN,
        returns,
        {"acks_late": True},
        calls=[{E: 0.01}],
        when="before",
        end="sent",
    ),
    Situation("expires is a time that has passed", E, PLAIN, returns, calls=[lambda: at(-60)]),
    Situation("expires is a time to come", E, PLAIN, returns, calls=[lambda: at(60)]),
    Situation("expires is a negative number", E, PLAIN, returns, calls=[{E: -5}]),
    Situation(
        "expires is set for the task, and has passed",
        "Task.expires",
        PLAIN,
        returns,
        {E: 0.01},
        when="before",
        end="sent",
    ),
    Situation(
        "expires of the call overrides the task's",
        "Task.expires",
        PLAIN,
        returns,
        {E: 0.01},
        calls=[{E: 60}],
        when="before",
    ),
    Situation("expires while it runs", E, PLAIN, takes(4), calls=[{E: 3}]),
    Situation("expires before its countdown ends", E, PLAIN, returns, calls=[{E: 0.5, "countdown": 2}]),
    Situation("expires after its countdown ends", E, PLAIN, returns, calls=[{E: 60, "countdown": 1}]),
    Situation(
        "ignore_result, expired",
        "task_ignore_result",
        PLAIN,
        returns,
        {"ignore_result": True},
        calls=[lambda: at(-60)],
        end="settled",
    ),
    Situation(
        "ignore_result and store_errors_even_if_ignored, expired",
        "task_store_errors_even_if_ignored",
        PLAIN,
        returns,
        {"ignore_result": True, "store_errors_even_if_ignored": True},
        calls=[lambda: at(-60)],
    ),
    Situation(
        "expires is not a valid time",
        E,
        PLAIN,
        returns,
        message=Message(headers={E: "soon"}),
        end="settled",
        intended="celeriac fails the task, so that its caller does not wait.",
    ),
    Situation(
        "expires without a time zone, passed in UTC",
        "enable_utc",
        PLAIN,
        returns,
        message=Message(headers={E: "2001-01-01T00:00:00"}),
    ),
    Situation("the process is busy until the task has expired", E, BUSY, waits, reach="running"),
    Situation("expires behind a busy process", E, BUSY, returns, calls=[{E: 1}], reach="received"),
    Situation(
        "acks_late, expires behind a busy process",
        E,
        BUSY,
        returns,
        {"acks_late": True},
        calls=[{E: 1}],
        reach="received",
    ),
    Situation("no multiplier is set, expired already", E, Worker("idle"), returns, calls=[{E: -1}]),
    Situation("no multiplier is set, and the process is busy", E, FULL, waits, reach="running"),
    Situation("no multiplier is set, expires next in line", E, FULL, returns, calls=[{E: 1}], reach="delivered"),
    Situation(
        "no multiplier is set, expires further back",
        E,
        FULL,
        returns,
        calls=[{E: 1}],
        reach="sent",
    ),
    Situation("does not expire behind a busy process", E, BUSY, returns, calls=[{E: 60}], reach="received"),
    Situation("expires in 5 s, and the app's time zone is another", "timezone", BERLIN, returns, calls=[{E: 5}]),
    Situation("expired, and the app's time zone is another", "timezone", BERLIN, returns, calls=[lambda: at(-60)]),
]
