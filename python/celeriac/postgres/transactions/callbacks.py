"""Keeps a task behind the `on_commit` callbacks that came before it, which may clear a cache that it reads.

Its row waits as for a countdown, and one more callback ends that. If the process dies first, the countdown does.
"""

from __future__ import annotations

from logging import getLogger
from time import monotonic

from ..commits import TIMEOUT, WAKE
from ..row import Outgoing
from ..server import Server

logger = getLogger(__package__)

#: The longest wait of a task, from its call.
LONGEST = 5.0
RELEASE = """WITH released AS (
    UPDATE @schema@.message SET due_at = NULL WHERE task_id = ANY ($1) AND due_at = to_timestamp($2) RETURNING queue
)
SELECT ARRAY(SELECT DISTINCT queue FROM released), set_config('synchronous_commit', 'off', true)"""


class Delay:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.task_ids: list[str] = []
        #: By the server's clock. It tells these rows from others with their ids.
        self.due: float | None = None

    def apply(self, message: Outgoing, now: float) -> Outgoing:
        if message.task_id is None or (message.due or 0) > now:
            return message
        self.task_ids.append(message.task_id)
        self.due = now + LONGEST
        return message._replace(due=self.due)

    def end(self) -> None:
        """It raises nothing, because Django would skip the later callbacks."""
        deadline = monotonic() + TIMEOUT
        try:
            if self.task_ids:
                queues, _ = self.server.call(RELEASE, self.task_ids, self.due, deadline=deadline)
                self.server.call(WAKE, queues, deadline=deadline)
        except Exception as error:
            logger.info("These tasks start within %g s: %r", LONGEST, error)
