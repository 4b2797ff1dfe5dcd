"""Which messages of tasks may not have reached the broker. `crates/worker/src/acks/rerun.rs` says why that matters.

A task may send from any thread, so a message counts for all tasks that run in its process.
"""

from __future__ import annotations

from time import monotonic_ns
from typing import Any

#: When the last message was sent, and the last message or result that its server has not confirmed.
last = last_unconfirmed = 0


def note(is_confirmed: bool) -> None:
    global last, last_unconfirmed
    last = monotonic_ns()
    if not is_confirmed:
        last_unconfirmed = last


def are_confirmed(connection: Any) -> bool:
    """Whether a send by this connection returns only when the broker has the message."""
    driver = connection.transport.driver_type
    return bool(connection.transport_options.get("confirm_publish")) if driver == "amqp" else driver != "gcpubsub"


def are_durable(app: Any) -> bool:
    """Whether the message then also outlasts a failover."""
    with app.connection_for_write() as connection:
        return are_confirmed(connection) and connection.transport.driver_type not in ("postgresql", "redis")
