"""Awaits results in PostgreSQL. The thread of `postgres/results/watch.py` reads them, and this one decodes them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any

from ..postgres.results.keys import key_of
from ..postgres.results.waiter import Waiter
from ..postgres.results.watch import Watch, watch_of
from .watcher import Watcher


class Reader(Watcher):
    def __init__(self, backend: Any) -> None:
        super().__init__(backend)
        self.waits: dict[str, tuple[Watch, Waiter]] = {}
        self.arrivals: SimpleQueue[tuple[str, bytes]] = SimpleQueue()
        #: The error of the last look that has failed, until the thread raises it.
        self.failure: Exception | None = None

    def on_wanted(self, task_id: str) -> None:
        watch, waiter = watch_of(self.backend.broker.server), Waiter([key_of(task_id)], partial(self.receive, task_id))
        self.waits[task_id] = watch, waiter
        watch.add(waiter)

    def on_unwanted(self, task_id: str) -> None:
        if wait := self.waits.pop(task_id, None):
            wait[0].waiters.discard(wait[1])

    def receive(self, task_id: str, _: str | None, value: bytes | Exception) -> None:
        if isinstance(value, Exception):
            self.failure = value
        else:
            self.arrivals.put((task_id, value))

    def watch(self) -> Iterator[None]:
        while self.is_needed():
            with suppress(Empty):
                while True:
                    task_id, encoded = self.arrivals.get(timeout=0.25)
                    self.deliver(task_id, self.read(self.backend.decode_result, encoded))
                    yield
            failure, self.failure = self.failure, None
            if failure:
                raise failure
