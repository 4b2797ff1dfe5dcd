"""Interrupts a task at every checkpoint, without a broker or a result store."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from copy import deepcopy
from inspect import iscoroutine
from typing import Any
from uuid import uuid4

from celery.exceptions import Ignore

from .record import Record
from .run import CheckpointError
from .store import Store
from .stored_run import StoredRun
from .task import EAGER, digest, perform_eagerly, perform_stored
from .workers import HANDOVER


def run_interrupted(task: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
    if not getattr(task, "celeriac_resumable", False):
        raise CheckpointError(f"{task.name} needs resumable=True")
    worker = Interrupter({"args": args, "kwargs": kwargs})
    token = EAGER.set(worker.perform)  # eager calls of resumable tasks then run through `perform`
    try:
        while True:
            worker.has_stopped = False
            result = task.apply(**deepcopy(worker.message), task_id=worker.id, throw=False)
            if not worker.has_stopped:
                return result.get(disable_sync_subtasks=False)
    finally:
        EAGER.reset(token)


class Interrupter(Store):
    """Plays both the result store and the worker for one call. As the worker, it always asks for a handover."""

    def __init__(self, message: dict[str, Any]) -> None:
        self.id, self.message = str(uuid4()), message
        self.has_stopped = self.is_running = False
        self.arguments = 0  # the digest of the last run's arguments
        self.record: Record | None = None

    def perform(self, task: Any, call: Callable[[], Any]) -> Any:
        request = task.request
        if request.id != self.id or self.is_running:  # a subtask or a replacement
            return perform_eagerly(task, call)
        # A retry with other arguments starts without checkpoints, as on a worker.
        if request.retries != self.message.get("retries", 0) and digest(request.args, request.kwargs) != self.arguments:
            self.record = None
        self.arguments = digest(request.args, request.kwargs)
        self.message = deepcopy({name: request.get(name) for name in ("args", "kwargs", "retries")})
        run, self.is_running = StoredRun(task, self, self), True  # as its store and its worker
        run.pause = 0.0  # even a fast loop has a checkpoint at each item
        try:
            return asyncio.run(value) if iscoroutine(value := perform_stored(run, call)) else value
        finally:
            self.is_running = False

    def ask(self, seconds: float, has_progress: bool) -> str | None:
        return HANDOVER  # the run asks at a checkpoint whether it should stop

    def report(self, text: str) -> None:
        """The run has logged it, and a test has no monitor."""

    def outcome(self, stop: str) -> Any:
        self.has_stopped = True
        return Ignore()  # what the stopped run raises to Celery's tracer

    def read(self, task_id: str) -> tuple[Record | None, bool]:
        return self.record, False  # the call has not ended

    def write(self, task_id: str, record: Record, is_final: bool) -> None:
        self.record = record

    def remove(self, task_id: str) -> None:
        self.record = None
