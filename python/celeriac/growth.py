"""Measures by how much each task leaves its process larger than ever. The messenger adds that to the task's event.

Any other change would count garbage for the task that makes it, and its collection for another one.
"""

from __future__ import annotations

import mmap
import os
from contextlib import suppress

from . import wire


class Growth:
    def __init__(self, messenger: wire.Packets) -> None:
        self.messenger = messenger
        self.statm: int | None = None
        #: The tasks that have run here. A first run imports modules and fills caches.
        self.seen: set[str] = set()
        self.largest = 0

    def end(self, token: int, name: str) -> None:
        before, self.largest = self.largest, max(self.largest, self.measure())
        if name not in self.seen:
            self.seen.add(name)
        elif 0 < before < self.largest:
            with suppress(OSError):  # the worker has ended
                self.messenger.send(("grew", token, (self.largest - before) * mmap.PAGESIZE))

    def measure(self) -> int:
        """The resident pages that belong to no file, or 0."""
        try:
            if self.statm is None:
                self.statm = os.open("/proc/self/statm", os.O_RDONLY)
            fields = wire.pread(self.statm, 64, 0).split()
            return int(fields[1]) - int(fields[2])
        except (IndexError, OSError, ValueError):  # a sandbox, or a task has closed the descriptor
            return 0
