"""*Chores* are calls that a sender in a transaction leaves for later. Such senders may hold a pooler's connections."""

from __future__ import annotations

from collections.abc import Callable, Hashable
from logging import getLogger
from typing import Any

from .errors import Lost, Overdue
from .server import Server

logger = getLogger(__package__)

#: During an outage, a process forgets further ones.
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
        """In their order. One that meets an outage stays, and raises that."""
        with self.server.turn():
            for key, chore in list(self.waiting.items()):
                try:
                    chore()
                except (Lost, Overdue):
                    raise
                except Exception as error:
                    logger.warning("A call in a transaction has left work that fails: %r", error)
                self.waiting.pop(key, None)
