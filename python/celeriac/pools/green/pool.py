"""The pools gevent and eventlet: each task runs in a greenlet of the main process."""

from __future__ import annotations

from typing import Any

import greenlet
from billiard.exceptions import SoftTimeLimitExceeded
from celery import platforms, signals
from celery.exceptions import Ignore
from celery.worker import state

from ... import child, limits, wire
from ...fast import plugins
from ...messenger import calls
from ...system import green
from ...system.processes import Processes
from ..threads import Threads
from . import backends
from .connections import OwnConnections
from .job import GreenJob, track_body

#: The messenger limits the concurrency. A full pool would keep this process from reading the next interrupt.
UNLIMITED = 2**30


class Greenlets(Threads):
    """Runs *jobs*, the messenger's tuples (token, task name, ...). An exception in its greenlet stops a job."""

    def __init__(self, worker: Any, name: str) -> None:
        super().__init__(worker, name)
        self.library = green.LIBRARIES[name]()
        green.share_event_loop(worker.hub, name)
        self.waiting: set[int] = set()  # the tokens, or numbers, of the jobs that have not begun
        self.running: dict[int, GreenJob] = {}
        self.by_greenlet: dict[Any, GreenJob] = {}
        self.prepared: set[str] = set()  # the tasks whose functions `track_body` has wrapped to set a job's phase

    def start(self, processes: Processes) -> None:
        plugins.install()  # reads the metadata of packages once, and not in each greenlet
        backends.share_redis_connections(self.app, self.is_in_task, on_created=self.follow_backend)
        self.greenlets = self.worker.pool_cls(UNLIMITED, app=self.app)
        self.greenlets.start()

    def is_in_task(self) -> bool:
        return greenlet.getcurrent() in self.by_greenlet

    def follow_backend(self, backend: Any) -> None:
        """Has the current job close the connections of a Redis backend that its task has created."""
        self.by_greenlet[greenlet.getcurrent()].connections.append(OwnConnections(backend, self.library.spawn))

    def update_tasks(self) -> None:
        for name, task in self.app.tasks.items():
            if name not in self.prepared:
                self.prepared.add(name)
                track_body(task, lambda: self.by_greenlet.get(greenlet.getcurrent()))
        super().update_tasks()

    def take_jobs(self, packets: wire.Packets, page: int) -> None:
        self.page = child.page_of(page)
        # If the signal arrives during a call to the messenger, the handler waits for the end of that call.
        platforms.signals["SIGURG"] = lambda *_: calls.outside_of_calls(self.interrupt)
        self.library.spawn(self.read_jobs)

    def quiet(self) -> None:
        self.announce(signals.eventlet_pool_preshutdown)

    def close(self) -> None:
        super().close()
        self.announce(signals.eventlet_pool_postshutdown)

    def announce(self, signal: Any) -> None:
        """Sends a shutdown signal of eventlet's pool. Celery's pool would send it while it waits for its tasks."""
        if self.name == "eventlet" and self.packets and state.should_terminate is None:  # it has started; not cold
            signal.send(sender=self.greenlets)

    def interrupt(self) -> None:
        """Handles SIGURG: the page names a job that has ignored its cancel. If it never yields, this runs inside it."""
        if job := self.running.get(self.page[limits.SIGNALLED]):
            job.raise_if_current(greenlet.GreenletExit())

    def receive(self) -> Any:
        # The messenger may take a packet back after it has woken this greenlet.
        while True:
            self.library.wait_readable(self.packets.socket.fileno())
            try:
                return self.packets.receive(wait=False)
            except BlockingIOError:
                pass

    def submit(self, job: tuple[Any, ...]) -> None:
        self.waiting.add(job[0])
        self.greenlets.apply_async(self.run, job, callback=lambda _: None)

    def run(self, *job: Any) -> None:
        token, task_name = job[:2]
        if token not in self.waiting:  # it was cancelled before it began, so the messenger gets it back
            self.packets.send(("left", (token,)))
            return
        self.waiting.remove(token)
        current = greenlet.getcurrent()
        self.running[token] = self.by_greenlet[current] = GreenJob(task_name, current)
        packets = self.trace(job)  # runs the task through `call`, and returns the answers for the messenger
        self.running.pop(token).end()
        del self.by_greenlet[current]
        self.send(packets)

    def call(self, job: tuple[Any, ...]) -> Any:
        try:
            return super().call(job)
        except greenlet.GreenletExit:
            raise Ignore() from None  # the messenger knows the reason, and has it stored

    def cancel(self, tokens: tuple[int, ...], kind: str, argument: Any) -> None:
        """Interrupts jobs. `GreenletExit` is no `Exception`, so neither the task nor its automatic retries catch it."""
        self.waiting.difference_update(tokens)
        error = SoftTimeLimitExceeded if kind == "soft" else greenlet.GreenletExit
        for token in tokens:
            if job := self.running.get(token):
                self.library.call_in_hub(job.revoke if kind == "revoke" else job.exceed_limit, error())
