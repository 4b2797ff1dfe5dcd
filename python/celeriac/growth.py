"""Measures by how much each task leaves its process larger or smaller. The messenger adds that to the task's event."""

from __future__ import annotations

import mmap
import os
from contextlib import suppress

from . import wire

#: For so many nanoseconds, the size at the end of a job counts as that at the start of the next.
FRESH = 100_000


class Growth:
    def __init__(self, messenger: wire.Packets) -> None:
        self.messenger = messenger
        self.statm: int | None = None
        #: The tasks that have run here. A first run imports modules and fills caches.
        self.seen: set[str] = set()
        self.size = self.measured = 0

    def begin(self, now: int) -> None:
        if now - self.measured > FRESH:
            self.size = self.measure()

    def end(self, token: int, name: str, now: int) -> None:
        before, self.size, self.measured = self.size, self.measure(), now
        if name not in self.seen:
            self.seen.add(name)
        elif before != self.size and before and self.size:
            with suppress(OSError):  # the worker has ended
                self.messenger.send(("grew", token, (self.size - before) * mmap.PAGESIZE))

    def measure(self) -> int:
        """The resident pages that belong to no file, or 0."""
        try:
            if self.statm is None:
                self.statm = os.open("/proc/self/statm", os.O_RDONLY)
            fields = wire.pread(self.statm, 64, 0).split()
            return int(fields[1]) - int(fields[2])
        except (IndexError, OSError, ValueError):  # a sandbox, or a task has closed the descriptor
            return 0
