"""Runs celeriac's worker in the process of a test, as `celery.contrib.testing` runs Celery's.

| module | job |
|---|---|
| `thread` | starts and stops a worker |
| `worker` | the worker's class, which leaves the process to the tests |
| `memory` | moves a broker and a result store from memory into files |
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

__all__ = ["await_eager_tasks", "run_interrupted", "start_worker"]


@contextmanager
def start_worker(app: Any, *args: Any, **options: Any) -> Iterator[Any]:
    """Takes the arguments of `celery.contrib.testing.worker.start_worker`, and yields the worker once it is ready."""
    from celery.contrib.testing import tasks, worker  # noqa: F401, since it registers `celery.ping`

    from .thread import in_place_of_celerys

    with ExitStack() as stack:
        with in_place_of_celerys():
            started = stack.enter_context(worker.start_worker(app, *args, **options))
        yield started


def await_eager_tasks() -> None:
    """From now on, `apply()` and eager calls run an `async def` task to its end, as they do in a worker."""
    from .. import coroutines

    coroutines.await_eager_tasks()


def run_interrupted(task: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Calls a resumable task eagerly, and anew after each step and item. Returns its value, or raises its exception."""
    from ..resumable import testing

    return testing.run_interrupted(task, args, kwargs)
