"""Delays a task until Django's earlier `on_commit` callbacks have run, which may clear a cache that it reads.

The task is inserted with a short countdown, and one more callback removes that. If the process dies first, the task
starts when the countdown ends. A transaction may be long, so the countdown is restarted just before its commit.
"""

from __future__ import annotations

from functools import cache, wraps
from logging import getLogger
from time import monotonic
from typing import Any

from ..commits import TIMEOUT
from ..row import Outgoing
from ..server import Server
from .destination import Destination

logger = getLogger(__package__)

#: The longest wait of a task, from the commit.
LONGEST = 5.0
#: libpq's status of a transaction that can commit.
IN_TRANSACTION = 2
#: Notifies the workers of these queues. `id_keys` below turns task ids into the form of the column `task_id`.
WAKE = "CALL @schema@.commit_and_wake(@schema@.wakeup_names($1))"
RESTART = """/* celeriac sends tasks */
UPDATE @schema@.message SET due_at = to_timestamp(%s)
WHERE task_id = ANY (@schema@.id_keys(CAST(%s AS text[]))) AND due_at = to_timestamp(%s)"""
#: Its commit does not wait for the disk: if it is lost, the tasks still start at the end of the countdown.
RELEASE = """WITH released AS (
    UPDATE @schema@.message SET due_at = NULL
    WHERE task_id = ANY (@schema@.id_keys($1)) AND due_at = to_timestamp($2) RETURNING queue
)
SELECT ARRAY(SELECT DISTINCT queue FROM released), set_config('synchronous_commit', 'off', true)"""


class Delay:
    """The countdown of one call's tasks. The object is also the `on_commit` callback that removes it."""

    def __init__(self, server: Server, destination: Destination) -> None:
        self.server, self.destination = server, destination
        #: When `due` was set, by this process's clock.
        self.start = 0.0
        self.task_ids: list[str] = []
        #: The end of the countdown, by the server's clock. It distinguishes these messages from others with their ids.
        self.due: float | None = None

    def apply(self, message: Outgoing, now: float) -> Outgoing:
        """Adds the countdown, unless the task has its own. `now` is the server's time."""
        if message.facts.get("due", 0) > now:
            return message
        self.task_ids.append(message.facts["task_id"])
        self.due, self.start = now + LONGEST, monotonic()
        return message.but(due=self.due)

    def restart(self, connection: Any) -> None:
        """Moves the end to `LONGEST` from now. Under a snapshot, this update could conflict and fail the commit."""
        if self.due is not None and self.destination.can_update:  # false without the right, or under a snapshot
            due = self.due + (now := monotonic()) - self.start
            with connection.cursor() as cursor:
                cursor.execute(self.destination.in_schema(RESTART), [due, self.task_ids, self.due])
            self.due, self.start = due, now

    def __call__(self) -> None:
        """Makes the tasks due, and wakes the workers. It raises nothing, because Django would skip later callbacks."""
        deadline = monotonic() + TIMEOUT
        try:
            if self.task_ids:
                queues, _ = self.server.call(RELEASE, self.task_ids, self.due, deadline=deadline)
                self.server.call(WAKE, queues, deadline=deadline)
        except Exception as error:
            logger.info("These tasks start within %g s: %r", LONGEST, error)


@cache
def restart_at_commits() -> None:
    """Patches Django's `commit` to restart the countdowns. Django has dropped those of rolled-back savepoints."""
    from django.db.backends.base.base import BaseDatabaseWrapper

    original = BaseDatabaseWrapper.commit

    @wraps(original)
    def commit(connection: Any) -> Any:
        for _, callback, *_ in connection.run_on_commit:
            if type(callback) is Delay and connection.connection.info.transaction_status == IN_TRANSACTION:
                callback.restart(connection)
        return original(connection)

    BaseDatabaseWrapper.commit = commit
