"""A child that runs many tasks at a time, each in a greenlet of Celery's gevent or eventlet pool."""

from __future__ import annotations

from typing import Any

from billiard.exceptions import SoftTimeLimitExceeded
from celery._state import _set_task_join_will_block
from celery.exceptions import Ignore

from . import green, green_backends
from .green_job import GreenJob, Phase, track_body
from .threads import Threads

#: The parent limits the concurrency. A full pool would keep this process from reading the next interrupt.
UNLIMITED = 2**30


class Greenlets(Threads):
    """Takes jobs in the main greenlet. An interrupt is an exception in the greenlet of a job, where it waits."""

    def initialize(self) -> None:
        import greenlet

        self.greenlet = greenlet
        self.library = green.LIBRARIES[self.settings.pool_name]()
        self.library.keep_hub()
        self.waiting: set[int] = set()
        self.running: dict[int, GreenJob] = {}
        self.by_greenlet: dict[Any, GreenJob] = {}
        for task in self.app.tasks.values():
            track_body(task, lambda: self.by_greenlet.get(greenlet.getcurrent()))
        super().initialize()
        _set_task_join_will_block(False)
        green_backends.cache_plugins()
        green_backends.share_redis_connections(self.app, lambda: greenlet.getcurrent() in self.by_greenlet)
        self.pool = self.settings.pool_cls(UNLIMITED, app=self.app)
        self.pool.start()

    def receive(self) -> Any:
        self.library.wait_readable(self.packets.socket.fileno())
        return super().receive()

    def submit(self, job: tuple[Any, ...]) -> None:
        self.waiting.add(job[0])
        self.pool.apply_async(self.run, job, callback=lambda _: None)

    def join(self) -> None:
        self.pool.stop()

    def run(self, *job: Any) -> None:
        token, task_name = job[:2]
        if token not in self.waiting:
            self.packets.send(("left", (token,)))
            return
        self.waiting.remove(token)
        current = self.greenlet.getcurrent()
        self.running[token] = self.by_greenlet[current] = GreenJob(task_name, current)
        packets = self.trace(job)
        self.running.pop(token).phase = Phase.ENDED
        del self.by_greenlet[current]
        for packet in packets:
            self.packets.socket.send(packet)

    def call(self, job: tuple[Any, ...]) -> Any:
        try:
            return super().call(job)
        except self.greenlet.GreenletExit:
            raise Ignore() from None  # the parent knows the reason, and has the service store it

    def cancel(self, tokens: tuple[int, ...], kind: str, argument: Any) -> None:
        """Interrupts jobs. `GreenletExit` is no `Exception`, so neither the task nor its automatic retries catch it."""
        self.waiting.difference_update(tokens)
        error = SoftTimeLimitExceeded if kind == "soft" else self.greenlet.GreenletExit
        for token in tokens:
            if job := self.running.get(token):
                self.library.call_in_hub(job.revoke if kind == "revoke" else job.exceed_limit, error())
