"""`celeriac.testing`, with Celery's worker."""

from typing import Any

from .notice import announce


def start_worker(app: Any, *args: Any, **options: Any) -> Any:
    from celery.contrib.testing import tasks, worker  # noqa: F401, since it registers `celery.ping`

    announce("Celery's worker", may_schedule=False)
    return worker.start_worker(app, *args, **options)
