"""The app's exit handlers, which run once: in the child of a pool of one process, or else in the zygote.

Celery runs them in the process of the tasks, and tracing libraries send their last spans from there.
"""

from __future__ import annotations

import atexit
import mmap
from typing import Any

#: A byte that the zygote shares with the processes that it forks.
_have_run = mmap.mmap(-1, 1)


def run_in_child(app: Any) -> None:
    _have_run[0] = 1
    try:
        app.loader.shutdown_worker()
    finally:
        atexit._run_exitfuncs()


def prepare_zygote_exit(app: Any) -> None:
    """The interpreter runs the handlers when the zygote exits, unless a child has run them."""
    if _have_run[0]:
        atexit._clear()
    else:
        app.loader.shutdown_worker()
