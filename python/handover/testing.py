"""`celeriac.testing`, with Celery's worker."""

from typing import Any

from .notice import announce


def start_worker(app: Any, *args: Any, **options: Any) -> Any:
    from celery.contrib.testing import tasks, worker  # noqa: F401, since it registers `celery.ping`

    announce("Celery's worker", may_schedule=False)
    return worker.start_worker(app, *args, **options)


def await_eager_tasks() -> None:
    """From now on, `apply()` and eager calls run an `async def` task to its end, as they do in a worker."""
    from .coroutines import await_eager_tasks

    await_eager_tasks()


def run_interrupted(task: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Calls a resumable task eagerly, and anew after each step and item. Returns its value, or raises its exception."""
    from .resumable import testing

    return testing.run_interrupted(task, args, kwargs)
