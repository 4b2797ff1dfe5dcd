"""Polls a result store that announces no changes, for `aio.wait`. One query asks an SQL database about many tasks."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing
from functools import partial
from time import monotonic, sleep
from typing import Any

from celery import states

from .threads import close_django_connections
from .watcher import Watcher, address, batches

#: The next lookup follows after a tenth of the wait so far, within these seconds. Celery always pauses for `LONGEST`.
SHORTEST, LONGEST = 0.05, 0.5


class Poller(Watcher):
    def watch(self) -> Iterator[None]:
        with ExitStack() as cleanup:
            cleanup.callback(close_django_connections)
            backend = self._open(cleanup)
            # When each wait began, and when its next lookup is due.
            times: dict[str, tuple[float, float]] = {}
            while self.is_needed():
                now = monotonic()
                times = {task_id: times.get(task_id, (now, now)) for task_id in list(self.receivers)}
                # `receivers` has the callbacks of each awaited id. `deliver` calls them only with a final outcome.
                for batch in batches([task_id for task_id, (_, due) in times.items() if due <= now]):
                    for task_id in _may_have_ended(backend, batch):
                        self.deliver(task_id, self.read(backend.get_task_meta, task_id))
                    for task_id in batch:
                        began, _ = times[task_id]
                        times[task_id] = began, now + min((now - began) / 10, LONGEST)
                    yield  # tells `Watcher` that the store has answered
                sleep(SHORTEST)

    def _open(self, cleanup: ExitStack) -> Any:
        """Returns a backend for this thread that keeps its connection, or the task's own if that is another store's."""
        backend = self.app._get_backend()
        if address(backend) != address(self.backend):  # the class and the URL of a store
            return self.backend
        if hasattr(backend, "ResultSession"):  # SQLAlchemy's backend
            from celery.backends.database.session import SessionManager

            # Celery connects anew for each query, except in a forked process.
            manager = getattr(backend, "session_manager", None) or SessionManager()
            manager.forked = True
            backend.ResultSession = partial(backend.ResultSession, session_manager=manager)
            cleanup.callback(lambda: [engine.dispose() for engine in manager._engines.values()])
        return backend


def _may_have_ended(backend: Any, ids: list[str]) -> list[str]:
    """Asks SQLAlchemy's or django-celery-results' table which tasks have ended. For other stores, returns all ids."""
    ready, texts = list(states.READY_STATES), [str(task_id) for task_id in ids]
    if hasattr(backend, "ResultSession"):
        table = backend.task_cls
        with closing(backend.ResultSession()) as session:
            rows = session.query(table.task_id).filter(table.task_id.in_(texts), table.status.in_(ready)).all()
    elif hasattr(backend, "TaskModel"):
        rows = backend.TaskModel._default_manager.filter(task_id__in=texts, status__in=ready).values_list("task_id")
    else:
        return ids
    ended = {task_id for (task_id,) in rows}
    return [task_id for task_id in ids if str(task_id) in ended]
