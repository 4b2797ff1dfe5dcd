"""Under REPEATABLE READ or SERIALIZABLE, a transaction does not see what the broker has declared since its start.

The function `send` would then drop a task, or its priority. `crates/postgres/src/transaction/routes.rs` does the same.
"""

from __future__ import annotations

import json

from ..row import Outgoing
from ..server import Server
from .destination import reaching_broker
from .error import TransactionError, no_exchange

ROUTE = "SELECT @schema@.route($1, $2), EXISTS (SELECT FROM @schema@.exchange WHERE name = $1 AND kind = 'fanout')"
#: The queues of a JSON list that the caller does not see.
UNSEEN = """SELECT CAST(json_agg(wanted) AS text)
FROM json_array_elements_text(CAST(CAST(%s AS text) AS json)) AS wanted
WHERE NOT EXISTS (SELECT FROM @schema@.queue WHERE name = wanted)"""
WITH_PRIORITIES = "SELECT min(name) FROM @schema@.queue WHERE name = ANY ($1) AND max_priority > 0"


def routed(server: Server, message: Outgoing) -> list[Outgoing]:
    """A copy for each queue, by the bindings that the broker's own connection sees."""
    if not message.exchange:
        return [message]
    with reaching_broker():
        queues, is_broadcast = server.call(ROUTE, message.exchange, message.routing_key)
    if queues is None:
        raise no_exchange(message.exchange)
    due = None if is_broadcast else message.due
    return [message._replace(exchange="", routing_key=queue, due=due) for queue in queues]


def check_unseen(server: Server, answer: tuple[str | None]) -> None:
    """Takes the answer to `UNSEEN`. A task also waits for a queue that nobody has declared."""
    if answer[0] is None:
        return
    with reaching_broker():
        (queue,) = server.call(WITH_PRIORITIES, json.loads(answer[0]))
    if queue is not None:
        raise TransactionError(
            f"The snapshot of this transaction is too old to show the queue {queue}, so the task would lose its "
            "priority; repeat the transaction"
        )
