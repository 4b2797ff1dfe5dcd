"""Which messages of tasks may not have reached the broker. `crates/worker/src/acks/rerun.rs` says why that matters.

A task may send from any thread, so a message counts for all tasks that run in its process.
"""

from __future__ import annotations

from time import monotonic_ns
from typing import Any

#: When the last message was sent, and the last message or result that its server has not confirmed.
last = last_unconfirmed = 0
#: When the send of a call has failed, until another attempt sends it. Celery 5.7 makes these for a workflow's next step.
failed: dict[str, int] = {}
MAX_FAILED = 64


def note(is_confirmed: bool, call: str | None = None) -> None:
    """With `call`, this send makes up for the failed attempts to send that call."""
    global last, last_unconfirmed
    last = monotonic_ns()
    if not is_confirmed:
        last_unconfirmed = last
    if call:
        failed.pop(call, None)


def note_failure(call: str | None) -> None:
    global last
    if call and len(failed) < MAX_FAILED:
        last = failed[call] = monotonic_ns()
        return
    older = list(failed)
    note(is_confirmed=False)
    for one in older:
        failed.pop(one, None)


def may_be_lost(since: int) -> bool:
    """Whether a message or a result after that time is not confirmed."""
    return max(list(failed.values()), default=0) > since or last_unconfirmed > since


def are_confirmed(connection: Any) -> bool:
    """Whether a send by this connection returns only when the broker has the message."""
    driver = connection.transport.driver_type
    return bool(connection.transport_options.get("confirm_publish")) if driver == "amqp" else driver != "gcpubsub"


def are_durable(app: Any) -> bool:
    """Whether the message then also outlasts a failover."""
    with app.connection_for_write() as connection:
        return are_confirmed(connection) and connection.transport.driver_type not in ("postgresql", "redis")
