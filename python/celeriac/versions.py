"""Where what Celery does depends on its version."""

import sys

import celery

if celery.VERSION[:2] < (5, 3):
    sys.exit(
        f"Error: celeriac supports Celery 5.3.6 or newer, but {sys.executable} has {celery.__version__}.\n"
        "Upgrade it: pip install --upgrade celery"
    )

#: Celery's parent stores a `Reject` that does not come again, takes a `SystemExit` for a lost worker, calls a task's
#: handlers after its hard limit, and names its host in `worker_process_init`.
IS_5_7 = celery.VERSION[:2] >= (5, 7)
