"""The base of `Subscriber`, `Replies`, `Reader` and `Poller`: a thread for each store tells waiters of ended tasks."""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Iterator
from time import monotonic, sleep
from typing import Any, TypeVar, Union

from celery import states
from celery.result import result_from_tuple

from .results import detach, unsubscribed
from .threads import shared, start

#: What the store has about a task that has ended, or why that cannot be read.
Outcome = Union[dict[str, Any], Exception]
Receiver = Callable[[Outcome], None]
W = TypeVar("W", bound="Watcher")

#: Seconds without a waiter until the thread ends, and between attempts to reach the store.
IDLE, RETRY = 30.0, 0.5
#: The most ids in one request. Old versions of SQLite take 999 parameters.
BATCH = 500
#: The names of exceptions that mean an unreachable store. The drivers share no base class for them.
OUTAGES = {"BackendGetMetaError", "ConnectionError", "ConnectionFailure", "InterfaceError", "OperationalError"}

logger = logging.getLogger("celeriac.aio")


class Watcher:
    def __init__(self, backend: Any) -> None:
        self.backend, self.app = backend, backend.app
        # Never held during I/O. It is reentrant because the garbage collector ends abandoned waits on any thread.
        self.lock = threading.RLock()
        self.receivers: dict[str, set[Receiver]] = {}
        self.last_needed = 0.0
        self.is_running = self.is_down = False
        self.connection_errors: tuple[type, ...] = tuple(getattr(backend, "connection_errors", ()))

    @classmethod
    def of(cls: type[W], backend: Any) -> W:
        return shared((backend.app, address(backend)), lambda: cls(backend))  # one for each key in a process

    def add(self, task_id: str, receiver: Receiver) -> None:
        """The receiver is called at most once, on any thread."""
        with self.lock:
            is_first = task_id not in self.receivers
            self.receivers.setdefault(task_id, set()).add(receiver)
            self.start()
            if is_first:
                self.on_wanted(task_id)

    def remove(self, task_id: str, receiver: Receiver) -> None:
        with self.lock:
            receivers = self.receivers.get(task_id, set())
            receivers.discard(receiver)
            if not receivers:
                self._pop(task_id)

    def start(self) -> None:
        with self.lock:
            self.last_needed = monotonic()
            if not self.is_running:
                start(self._run)
                self.is_running = True

    def watch(self) -> Iterator[None]:
        """Connects, and delivers outcomes while that is needed. Yields whenever the store has answered."""
        raise NotImplementedError

    def on_wanted(self, task_id: str) -> None:
        """Called with the lock, for a task's first waiter."""

    def on_unwanted(self, task_id: str) -> None:
        """Called with the lock, when a task has no waiter left."""

    def is_needed(self) -> bool:
        return bool(self.receivers) or monotonic() - self.last_needed < IDLE

    def read(self, load: Callable[[Any], dict[str, Any]], argument: Any) -> Outcome:
        """Returns `load(argument)` as an outcome. An error other than an outage fails only the waiters of this task."""
        try:
            meta = dict(load(argument))
            if meta["status"] in states.READY_STATES and meta.get("children"):
                with unsubscribed(self.app.backend):  # a new `AsyncResult` would subscribe to its result
                    meta["children"] = [detach(result_from_tuple(child, self.app)) for child in meta["children"]]
            return meta
        except Exception as error:
            if self._is_outage(error):
                raise
            return error

    def deliver(self, task_id: str, outcome: Outcome) -> None:
        if has_ended(outcome):
            for receiver in self._pop(task_id):
                receiver(outcome)

    def _pop(self, task_id: str) -> set[Receiver]:
        with self.lock:
            if task_id in self.receivers:
                self.on_unwanted(task_id)
            return self.receivers.pop(task_id, set())

    def _run(self) -> None:
        self.app.set_current()
        while True:
            try:
                for _ in self.watch():
                    self.is_down = False
            except Exception as error:
                if not self._is_outage(error):
                    for task_id in list(self.receivers):
                        self.deliver(task_id, error)
                elif self.receivers and not self.is_down:
                    self.is_down = True
                    logger.warning("Cannot read results, and will keep trying: %r", error)
                sleep(RETRY)
            with self.lock:
                if not self.is_needed():
                    self.is_running = False
                    return

    def _is_outage(self, error: Exception) -> bool:
        names = {base.__name__ for base in type(error).__mro__}
        return isinstance(error, (OSError, *self.connection_errors)) or bool(names & OUTAGES)


def has_ended(outcome: Outcome) -> bool:
    return isinstance(outcome, Exception) or outcome["status"] in states.READY_STATES


def address(backend: Any) -> tuple[type, Any]:
    """Identifies the store. Each thread has its own backend object for it, and a task may use another store."""
    return type(backend), backend.url


def batches(ids: list[str]) -> Iterator[list[str]]:
    return (ids[first : first + BATCH] for first in range(0, len(ids), BATCH))
