"""What outlives a worker that is killed: which tasks have begun that are acknowledged before they end."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from celery import Celery

#: Where a job has its line for the file, if it has one: after the arguments of the tracer.
NOTE = 7


class Notes:
    """A file that the messenger shares with the children if it has a statedb (`crates/worker/src/acks/journal.rs`)."""

    def __init__(self, app: Celery, fd: int | None = None) -> None:
        self.tasks = app.tasks
        self.fd = fd

    def begins(self, job: tuple[Any, ...]) -> None:
        """Notes a job that is about to run. A worker that gets its message again does not run it a second time."""
        if self.fd is None or len(job) <= NOTE:
            return
        task = self.tasks.get(job[1])
        if task is not None and not task.acks_late:
            with suppress(OSError):  # a full disk must not keep tasks from running
                os.write(self.fd, job[NOTE])
