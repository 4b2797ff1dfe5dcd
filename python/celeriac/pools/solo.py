"""The pool solo: the main thread runs one task at a time, between two turns of the event loop."""

from __future__ import annotations

import os
import signal
from typing import Any

from billiard.einfo import ExceptionInfo
from billiard.exceptions import SoftTimeLimitExceeded
from celery import platforms
from celery.exceptions import Ignore, Reject, WorkerShutdown, WorkerTerminate

from .. import child, guards, limits, wire
from ..jobs import Jobs
from ..messenger import calls
from ..system import job_signals
from ..system.processes import Processes
from .runner import InMainProcess


class Interrupted(BaseException):
    """Ends a task at its hard time limit, at a revoke or at a cold shutdown. Its process has to go on."""


class Solo(InMainProcess):
    jobs: Any = None
    is_readable = False

    def shape(self) -> tuple[int, int]:
        return 1, 1  # processes, and tasks at once in each

    def start(self, processes: Processes) -> None:
        self.send_process_init()

    def take_jobs(self, packets: wire.Packets, page: int) -> None:
        # A task's `SystemExit` ends no process here, so it is reported as an internal error.
        self.jobs = Jobs(packets, child.page_of(page), exit_state="internal")
        guards.install(self.app, packets, self.jobs.page)  # patches Celery's writes to the broker and the store
        self.pid = os.getpid()
        os.register_at_fork(after_in_child=self.jobs.disown)  # a task's fork runs no jobs, and leaves the page alone
        platforms.signals["SIGURG"] = lambda *_: calls.outside_of_calls(self.interrupt)  # waits for a messenger call
        job_signals.CHECKS.append(self.is_signalled)  # lets other threads see an interrupt
        self.worker.hub.add_reader(packets.socket.fileno(), setattr, self, "is_readable", True)

    def run_waiting(self) -> None:
        """Runs the *jobs* of one packet from the messenger. Each is a tuple of its token and the tracer's arguments."""
        if not self.is_readable:
            return
        self.is_readable = False
        try:
            self.jobs.receive(wait=False)
        except BlockingIOError:  # the messenger has recalled the jobs after waking this process
            return
        try:
            while job := self.jobs.take():
                self.run(job)
        finally:
            self.jobs.give_back()  # returns those that have not begun
            self.jobs.flush()

    def run(self, job: tuple[Any, ...]) -> None:
        jobs, token = self.jobs, job[0]
        try:
            try:
                jobs.begin(token)
                outcome = True, guards.trace_job(*job)  # whether the tracer has returned, and its value
            finally:
                jobs.page[limits.RUNNING] = 0  # no interrupt comes from here on
        except Interrupted:  # the messenger knows the reason, and stores the outcome
            outcome = False, info_of(Ignore())
        except (WorkerShutdown, WorkerTerminate) as error:
            jobs.end(token, False, info_of(Reject(error, requeue=True)))
            raise
        except BaseException:
            outcome = False, ExceptionInfo()
        if os.getpid() != self.pid:  # the task has forked, and the copy has returned
            os._exit(0)
        jobs.end(token, *outcome)
        if jobs.memory_error is not None:  # no other process can take this one's place
            raise MemoryError(f"Process got: {jobs.memory_error}")

    def is_signalled(self) -> bool:
        """Whether the messenger has named the running job on the page as the target of its signal."""
        page = self.jobs.page
        return bool(page[limits.RUNNING] and page[limits.RUNNING] == page[limits.SIGNALLED])

    def interrupt(self) -> None:
        """Handles SIGURG. The shared page (`jobs.py`) names the job, and the signal that a child would get for it."""
        page = self.jobs.page
        if self.is_signalled():
            page[limits.SIGNALLED] = 0
            raise SoftTimeLimitExceeded() if page[limits.SIGNAL] == signal.SIGUSR1 else Interrupted()

    def close(self) -> None:
        if self.packets is not None:
            self.worker.hub.remove(self.packets.socket.fileno())
            job_signals.CHECKS.clear()
            self.jobs.disown()


def info_of(error: Exception) -> Any:
    try:
        raise error
    except Exception:
        return ExceptionInfo()
