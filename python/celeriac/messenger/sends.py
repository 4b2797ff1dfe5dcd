"""Records whether the servers have confirmed all that tasks have sent. If not, a redelivered task has to run again.

A task may send from any thread, so a message counts for all tasks that run in its process.
"""

from __future__ import annotations

from time import monotonic_ns
from typing import Any

from ..compat.brokers import described

#: When the last message or result was sent, and when the last one that its server has not confirmed.
last = last_unconfirmed = 0
#: The messages whose last attempt has failed, and when, by the identity of their headers. Celery 5.7 tries the next
#: step of a workflow again with the same object.
failed: dict[int, tuple[int, Any]] = {}
#: A message stays in `failed` if its sender gives up. Beyond this number, they are merged into `last_unconfirmed`.
MAX_FAILED = 64


def note(is_confirmed: bool, headers: Any = None) -> None:
    """Records a message or a result that is sent. Earlier failures to send these headers no longer count."""
    global last, last_unconfirmed
    last = monotonic_ns()
    if not is_confirmed:
        last_unconfirmed = last
    failed.pop(id(headers), None)


def note_failure(headers: Any) -> None:
    global last
    if headers and len(failed) < MAX_FAILED:
        last = monotonic_ns()
        failed[id(headers)] = last, headers
        return
    # In this order, another thread sees each failure in at least one of the two places.
    older = list(failed)
    note(is_confirmed=False)
    for one in older:
        failed.pop(one, None)


def may_be_lost(since: int) -> bool:
    """Whether a message or a result after that time is not confirmed."""
    return any(time > since for time, _ in list(failed.values())) or last_unconfirmed > since


def are_durable(app: Any) -> bool:
    """Whether a send returns only when the broker has the message, and that outlasts a failover."""
    with app.connection_for_write() as connection:
        broker = described(connection)
    return broker.confirms and not broker.may_roll_back
