"""Finds memory leaks: measures by how much each task raises its process's peak. The messenger adds that to its event.

The plain change in size would count garbage for the task that makes it, and its collection for another one.
"""

from __future__ import annotations

import mmap
import os
from contextlib import suppress

from .. import wire

#: A process that warms up grows in a few large steps and many tiny ones. Summed over many processes, that would look
#: like a leak. So a task must add this many bytes to one process, apart from its largest steps.
WARM_UP_BYTES, WARM_UP_STEPS = 32_000_000, 3


class Steps:
    """What the runs of one task have added to this process."""

    def __init__(self) -> None:
        self.total = self.reported = 0
        self.largest: list[int] = []

    def add(self, size: int) -> int:
        """Returns the bytes to report: none during the warm-up, and then all that were held back."""
        self.total += size
        self.largest = sorted([*self.largest, size])[-WARM_UP_STEPS:]
        if self.total - sum(self.largest) < WARM_UP_BYTES:
            return 0
        before, self.reported = self.reported, self.total
        return self.total - before


class Growth:
    def __init__(self, messenger: wire.Packets) -> None:
        self.messenger = messenger
        self.statm: int | None = None
        #: The tasks that have run here. A first run imports modules and fills caches.
        self.seen: dict[str, Steps] = {}
        self.largest = 0  # the peak, in pages

    def end(self, token: int, name: str) -> None:
        """Reports by how much a finished task has raised the peak. `token` is the messenger's number for its run."""
        before, self.largest = self.largest, max(self.largest, self.measure())
        if name not in self.seen:
            self.seen[name] = Steps()
        elif 0 < before < self.largest and (size := self.seen[name].add((self.largest - before) * mmap.PAGESIZE)):
            with suppress(OSError):  # the worker has ended
                self.messenger.send(("grew", token, size))

    def measure(self) -> int:
        """The resident pages that belong to no file, or 0."""
        try:
            if self.statm is None:
                self.statm = os.open("/proc/self/statm", os.O_RDONLY)
            fields = wire.pread(self.statm, 64, 0).split()
            return int(fields[1]) - int(fields[2])  # resident minus shared
        except (IndexError, OSError, ValueError):  # a sandbox, or a task has closed the descriptor
            return 0
