"""The pool threads: each task runs in a thread of the main process."""

from __future__ import annotations

import os
import threading
from queue import SimpleQueue
from threading import Semaphore, Thread
from time import monotonic_ns
from typing import Any

from billiard.einfo import ExceptionInfo
from celery.utils.log import worker_logger

from .. import answers, guards, messenger, wire
from ..request import completed
from .runner import InMainProcess

#: A task as the messenger sends it: its number, the *token*, and then the arguments of Celery's tracer.
Job = tuple[Any, ...]


class Threads(InMainProcess):
    """A thread of its own reads the jobs, so a slow signal receiver in the main thread delays no task.

    The messenger gives no more jobs than may run at once. A thread is idle before its answer is on its way, so there
    are never more threads than that.
    """

    packets: wire.Packets

    def __init__(self, worker: Any, name: str) -> None:
        super().__init__(worker, name)
        self.jobs: SimpleQueue[Job | None] = SimpleQueue()
        self.idle = Semaphore(0)
        self.threads: list[Thread] = []
        self.busy: set[int] = set()
        self.pid = os.getpid()

    def take_jobs(self, packets: wire.Packets, page: int) -> None:
        wire.close(page)  # the descriptor of the shared page, which threads do not use
        # Closes the pool at exit, as `concurrent.futures` does: a worker in a daemon thread never gets to close it.
        threading._register_atexit(self.close)  # type: ignore[attr-defined]
        Thread(target=self.read_jobs, name="Jobs", daemon=True).start()

    def read_jobs(self) -> None:
        try:
            while message := self.receive():
                (kind, *arguments), fds = message
                if kind == "run":
                    for job in completed(arguments[0], fds):  # large parts come in separate descriptors
                        self.submit(job)
                elif kind == "cancel":
                    self.cancel(*arguments)
        except Exception as error:  # no further task would run
            if messenger.is_connected():
                worker_logger.critical("Unrecoverable error: %r", error, exc_info=True)
                messenger.call("exit", code=1, cold=True)
        else:
            self.packets.close()

    def receive(self) -> Any:
        return self.packets.receive()

    def submit(self, job: Job) -> None:
        self.jobs.put(job)
        if self.idle.acquire(blocking=False):
            return
        # Threads that a task starts inherit `daemon`. The name is that in Celery's pool.
        thread = Thread(target=self.work, name=f"ThreadPoolExecutor-0_{len(self.threads)}", daemon=False)
        try:
            thread.start()
        except RuntimeError as error:
            if not self.threads:
                raise
            worker_logger.error("A task is waiting for one of %d threads: %s", len(self.threads), error)
        else:
            self.threads.append(thread)

    def work(self) -> None:
        while (job := self.jobs.get()) is not None:
            self.busy.add(job[0])
            packets = self.trace(job)
            self.busy.discard(job[0])
            self.idle.release()
            self.send(packets)
        self.jobs.put(None)  # for the next thread

    def send(self, packets: list[bytes]) -> None:
        try:
            for packet in packets:
                self.packets.socket.send(packet)
        except OSError:  # the worker has ended
            pass

    def cancel(self, tokens: tuple[int, ...], kind: str, argument: Any) -> None:
        """Does nothing, because a thread cannot be stopped. Subclasses interrupt the jobs."""

    def call(self, job: Job) -> Any:
        return guards.trace_job(*job)

    def trace(self, job: Job) -> list[bytes]:
        """Runs a job, and returns the packets of its answer."""
        token, since = job[0], monotonic_ns()
        try:
            self.packets.send(("began", token, since))
        except OSError:  # the worker has ended, and the message is back in its queue
            return []
        try:
            returned, value = True, self.call(job)
        except BaseException:
            returned, value = False, ExceptionInfo()
        if os.getpid() != self.pid:  # the task has forked, and the copy has returned
            os._exit(0)
        # No memory is measured (0), a `SystemExit` is an internal error, and `doubt` adds whether a send may be lost.
        answer = answers.answer(token, returned, value, since, 0, "internal") + answers.doubt(since)
        packets: list[bytes] = answers.packets([answer])
        return packets

    def close(self) -> None:
        """Ends the threads by one `None`, which each passes on: a thread may run before `submit` has counted it.

        The thread that reads jobs ends with the messenger.
        """
        self.jobs.put(None)

    def has_abandoned_tasks(self) -> bool:
        return bool(self.busy)
