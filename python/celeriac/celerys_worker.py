"""Makes Celery's own worker await `async def` tasks, which it would report as successes without running them.

Importing the package installs this, before or after Celery. celeriac's worker replaces `start`, and is not affected.
"""

from __future__ import annotations

import os
from typing import Any

from .compat import imports
from .compat.patch import wrap


def install() -> None:
    imports.install(CHANGES)


def start(original: Any, worker: Any, /, *args: Any, **kwargs: Any) -> Any:
    from . import celerys_limits, coroutines

    celerys_limits.check(worker)
    coroutines.prepare(worker.app)
    with coroutines.serving(lambda call: coroutines.refuse_if_green(worker.pool_cls, call)):
        return original(worker, *args, **kwargs)


def init_process(original: Any, loader: Any) -> None:
    """A child that is spawned, and not forked, imports the app anew, and builds its tracers after this method."""
    original(loader)
    if os.environ.get("FORKED_BY_MULTIPROCESSING"):
        from . import coroutines

        coroutines.prepare(loader.app)


CHANGES = {
    "celery.worker.worker": lambda module: wrap(module.WorkController, "start", start),
    "celery.loaders.base": lambda module: wrap(module.BaseLoader, "init_worker_process", init_process),
}
