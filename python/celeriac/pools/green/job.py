"""A task in a greenlet. Time limits interrupt only its function, the *body*, so the tracer still stores its outcome.

The messenger stops a job by a cancel message. For a body that never yields, it also sends a signal.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from functools import wraps
from typing import Any

from celery.app.trace import task_has_custom
from greenlet import GreenletExit, getcurrent

from .connections import OwnConnections


class Phase(Enum):
    BEFORE_BODY = auto()
    BODY = auto()
    AFTER_BODY = auto()
    ENDED = auto()


class GreenJob:
    """Only the hub, the greenlets' scheduler, calls `revoke` and `exceed_limit`, so the job stands still meanwhile."""

    def __init__(self, task_name: str, greenlet: Any) -> None:
        self.task_name = task_name
        self.greenlet = greenlet
        self.phase = Phase.BEFORE_BODY
        #: A time limit that has passed before the body, which raises it at its start.
        self.early_limit: BaseException | None = None
        #: Whether the job has got a `GreenletExit`, and whether a signal has raised it ahead of the cancel message.
        self.is_unwinding = self.has_raised = False
        self.connections: list[OwnConnections] = []  # those of its result stores, which close when they are idle

    def end(self) -> None:
        self.phase = Phase.ENDED
        for connections in self.connections:
            connections.on_task_end()

    def revoke(self, error: BaseException) -> None:
        if self.phase is not Phase.ENDED:
            self.throw(error)

    def exceed_limit(self, error: BaseException) -> None:
        if self.phase is Phase.BEFORE_BODY:
            self.early_limit = error
        elif self.phase is Phase.BODY:
            self.throw(error)

    def raise_if_current(self, error: BaseException) -> None:
        """For the handler of a signal, which is the only way to stop a body that never yields."""
        if self.phase is Phase.BODY and self.greenlet is getcurrent() and not self.is_unwinding:
            self.is_unwinding = self.has_raised = True
            raise error

    def throw(self, error: BaseException) -> None:
        # The signal has stopped the job already, so its cancel message must not interrupt the task's cleanup.
        if self.has_raised:
            self.has_raised = not isinstance(error, GreenletExit)  # every error is dropped, up to its `GreenletExit`
            return
        self.is_unwinding |= isinstance(error, GreenletExit)
        self.greenlet.throw(error)


def track_body(task: Any, current_job: Callable[[], GreenJob | None]) -> None:
    """Wraps the function that the tracer calls. This must come before the tracer is built."""
    if task_has_custom(task, "__call__"):
        owner, name = task.__class__, "__call__"
    else:
        # Automatic retries wrap `_orig_run`, and sending the retry is not part of the body.
        owner, name = task, "_orig_run" if hasattr(task, "_orig_run") else "run"
    body = getattr(owner, name)

    @wraps(body)
    def tracked(*args: Any, **kwargs: Any) -> Any:
        job = current_job()
        if job is None or job.phase is not Phase.BEFORE_BODY or job.task_name != task.name:
            return body(*args, **kwargs)  # the app calls the task as a function
        job.phase = Phase.BODY
        try:
            if job.early_limit is not None:
                raise job.early_limit
            return body(*args, **kwargs)
        finally:
            job.phase = Phase.AFTER_BODY

    setattr(owner, name, tracked)
