"""Tasks that are revoked by remote control."""

from __future__ import annotations

from parity.bodies import returns, waits
from parity.situation import Situation, Worker
from parity.steps import ends, lets_tasks_end, revokes, sends, starts

LATE = {"acks_late": True}
R, T = "control revoke", "control revoke, terminate"
WAITING = {"countdown": 6}


PLAIN = Worker(
    "revokes",
    concurrency=6,
    steps=[
        revokes("revoked_while_it_waits_for_its_eta"),
        revokes("revoked_while_it_runs"),
        revokes("terminated_while_it_runs", terminate=True),
        revokes("acks_late_terminated_while_it_runs", terminate=True),
        revokes("terminated_with_sigkill_while_it_runs", terminate=True, signal="SIGKILL"),
        revokes("terminated_while_it_waits_for_its_eta", terminate=True),
        revokes("ignore_result_revoked_while_it_waits_for_its_eta"),
        revokes("revoked_after_it_has_ended"),
        lets_tasks_end,
    ],
)
BUSY = Worker(
    "busy revokes",
    concurrency=1,
    steps=[revokes("revoked_while_it_waits_for_a_process"), lets_tasks_end],
)
DISCARDS = "A stopping worker discards a revoked task, because the next one may not know of the revoke."
ENDED = [revokes(), sends("SIGTERM"), ends, starts]
FORGETS = Worker("forgets", steps=ENDED)
REMEMBERS = Worker("remembers", options=["--statedb", "revoked"], steps=ENDED)

SITUATIONS = [
    Situation("revoked while it waits for its ETA", R, PLAIN, returns, calls=[WAITING], reach="received"),
    Situation(
        "ignore_result, revoked while it waits for its ETA",
        R,
        PLAIN,
        returns,
        {"ignore_result": True},
        calls=[WAITING],
        reach="received",
        end="settled",
    ),
    Situation("revoked while it runs", R, PLAIN, waits, reach="running"),
    Situation("revoked after it has ended", R, PLAIN, returns),
    Situation("terminated while it runs", T, PLAIN, waits, reach="running"),
    Situation("acks_late, terminated while it runs", T, PLAIN, waits, LATE, reach="running"),
    Situation("terminated with SIGKILL while it runs", T, PLAIN, waits, reach="running"),
    Situation("terminated while it waits for its ETA", T, PLAIN, returns, calls=[WAITING], reach="received"),
    Situation("a task keeps the only process busy", R, BUSY, waits, reach="running"),
    Situation("revoked while it waits for a process", R, BUSY, returns, reach="delivered"),
    Situation(
        "the worker starts again before its ETA, no --statedb",
        "--statedb",
        FORGETS,
        returns,
        calls=[{"countdown": 20}],
        reach="received",
        intended=DISCARDS,
    ),
    Situation(
        "the worker starts again before its ETA, --statedb",
        "--statedb",
        REMEMBERS,
        returns,
        calls=[{"countdown": 20}],
        reach="received",
        intended=DISCARDS,
    ),
]
