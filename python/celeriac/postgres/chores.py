"""*Chores* are server calls that a sender in a transaction postpones, since a pooler may have no second connection."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from logging import getLogger
from typing import Any

from .errors import Lost, Overdue
from .server import Server

logger = getLogger(__package__)

#: The most chores that wait. Further ones are dropped, which takes an outage.
MOST = 10_000


class Chores:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.waiting: dict[Hashable, Callable[[], Any]] = {}

    def add(self, key: Hashable, chore: Callable[[], Any]) -> None:
        """It takes no lock. A chore replaces an earlier one with its key."""
        if len(self.waiting) < MOST:
            self.waiting[key] = chore

    def run(self) -> None:
        """Runs the chores in order. After an outage or a timeout it raises, and the chore stays for the next run."""
        with self.server.turn():
            for key, chore in list(self.waiting.items()):
                try:
                    chore()
                except (Lost, Overdue):
                    raise
                except Exception as error:
                    logger.warning("A call in a transaction has left work that fails: %r", error)
                self.waiting.pop(key, None)
