"""The pool asyncio: `async def` tasks run on one event loop, which has a thread of its own.

Celery's tracer is synchronous and keeps its state by thread. So each running task has a thread with a tracer, which
waits for the coroutine, and the coroutine sees the state of that thread. Other tasks run in the thread.
"""

from __future__ import annotations

import asyncio
import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import CancelledError
from functools import wraps
from inspect import isawaitable
from typing import Any

from celery._state import _task_stack
from celery.utils.threads import get_ident  # the current greenlet, if that package is installed

from .. import limits, wire
from ..live_stacks import Frames, awaited_by
from ..own_settings import own_setting
from .processes import Processes
from .threads import Job, Threads

#: In a coroutine: the thread of its tracer.
tracer: contextvars.ContextVar[Any] = contextvars.ContextVar("tracer")


class RunningJob:
    future: Any = None
    task: asyncio.Task[Any] | None = None
    #: What the job ends with, once it is cancelled.
    outcome: Exception | None = None


class Coroutines(Threads):
    def start(self, processes: Processes) -> None:
        self.running: dict[int, RunningJob] = {}
        self.current = threading.local()
        self.prepared: set[str] = set()
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, name="EventLoop", daemon=True).start()
        follow_tracer(_task_stack)
        self.send_process_init()

    def update_tasks(self) -> None:
        for name, task in self.app.tasks.items():
            if name not in self.prepared:
                self.prepared.add(name)
                follow_tracer(task.request_stack)
                # Automatic retries wrap what they keep here.
                body = "_orig_run" if hasattr(task, "_orig_run") else "run"
                setattr(task, body, self.awaiting(getattr(task, body)))
        super().update_tasks()

    def awaiting(self, run: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(run)
        def awaited(*args: Any, **kwargs: Any) -> Any:
            value = run(*args, **kwargs)
            job = getattr(self.current, "job", None)
            return self.wait(job, value) if job and isawaitable(value) else value

        return awaited

    def wait(self, job: RunningJob, coroutine: Any) -> Any:
        """In a tracer's thread: the result of a coroutine, or what its cancellation means."""
        job.future = asyncio.run_coroutine_threadsafe(self.run(job, coroutine, get_ident()), self.loop)
        try:
            return job.future.result()
        except CancelledError:
            if job.outcome is None:
                raise
            raise job.outcome from None

    async def run(self, job: RunningJob, coroutine: Any, ident: Any) -> Any:
        """In the loop: runs the coroutine, unless it has been cancelled before."""
        tracer.set(ident)
        job.task = asyncio.current_task()
        if job.outcome is None:
            return await coroutine
        if asyncio.iscoroutine(coroutine):
            coroutine.close()
        raise asyncio.CancelledError

    def frames_of_task(self, frames: Frames) -> Frames:
        jobs = [frame.f_locals["job"] for frame in frames if frame.f_code is Coroutines.wait.__code__]
        return (jobs and awaited_by(jobs[-1].task)) or frames

    def submit(self, job: Job) -> None:
        self.running[job[0]] = RunningJob()
        super().submit(job)

    def trace(self, job: Job) -> list[bytes]:
        self.current.job = self.running[job[0]]
        try:
            if self.current.job.outcome is None:
                return super().trace(job)
            # It was cancelled before it began, so another worker may run it.
            return [wire.dumps(("left", (job[0],)))]
        finally:
            self.outlast_cleanup(job[1], self.current.job.task)
            del self.running[job[0]]

    def outlast_cleanup(self, name: str, task: asyncio.Task[Any] | None) -> None:
        """A coroutine may go on after its hard limit. The answer would give its permit to the next task."""
        while task and not task.done() and own_setting(self.app, "celeriac_limits_url"):
            if not any(getattr(self.app.tasks[name], limit, None) for limit in ("unique", "concurrency_limit")):
                return
            wire.sleep(0.01)

    def cancel(self, tokens: tuple[int, ...], kind: str, argument: Any) -> None:
        """Cancels coroutines; `wait` raises the outcome in their tracers."""
        for job in filter(None, map(self.running.get, tokens)):
            job.outcome = limits.CANCELLED[kind](argument)
            if job.task is not None:
                self.loop.call_soon_threadsafe(job.task.cancel)
            if kind == "hard" and job.future is not None:
                job.future.cancel()  # the tracer does not wait for its cleanup


def follow_tracer(stack: Any) -> None:
    """Makes a stack of Celery's show a coroutine what its tracer's thread has."""
    own = stack.__ident_func__
    stack.__ident_func__ = lambda: tracer.get(None) or own()
