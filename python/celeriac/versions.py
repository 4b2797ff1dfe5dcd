"""Where what Celery does depends on its version."""

import sys
from typing import Any

import celery

if celery.VERSION[:2] < (5, 3):
    sys.exit(
        f"Error: celeriac supports Celery 5.3.6 or newer, but {sys.executable} has {celery.__version__}.\n"
        "Upgrade it: pip install --upgrade celery"
    )

#: Celery's parent stores a `Reject` that does not come again, takes a `SystemExit` for a lost worker, calls a task's
#: handlers after its hard limit, and names its host in `worker_process_init`.
IS_5_7 = celery.VERSION[:2] >= (5, 7)


def ignores_result(task: Any, request: Any) -> bool:
    """Since 5.7, a call that says `ignore_result=False` gets the result of a task that ignores it."""
    said = request.get("ignore_result")
    return bool(said if IS_5_7 and said is not None else said or getattr(task, "ignore_result", False))
