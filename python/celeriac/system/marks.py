"""Variables that say how the command was started: in place of `python -m celery`, and by `--detach`."""

import os

AS_MODULE, DETACHED = "CELERIAC_AS_MODULE", "CELERIAC_DETACHED"


def mark_as_module(python: str) -> None:
    """Names the interpreter by a variable, because not every subcommand takes the option `--python`."""
    os.environ.update({AS_MODULE: "1", "CELERY_WORKER_EXECUTABLE": python})


def remove_marks() -> None:
    """They are not meant for the programs that tasks start."""
    os.environ.pop(DETACHED, None)
    if os.environ.pop(AS_MODULE, None):
        os.environ.pop("CELERY_WORKER_EXECUTABLE", None)
