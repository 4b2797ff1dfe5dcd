"""Makes Celery's own worker await `async def` tasks, which it would report as successes without running them.

Importing the package installs this, before or after Celery. celeriac's worker has another `start`.
"""

from __future__ import annotations

import os
from functools import wraps
from typing import Any

from .compat import imports


def install() -> None:
    imports.install({"celery.worker.worker": change_worker, "celery.loaders.base": change_loader})


def change_worker(module: Any) -> None:
    original = module.WorkController.start

    @wraps(original)
    def start(worker: Any, *args: Any, **kwargs: Any) -> Any:
        from . import celerys_limits, coroutines

        celerys_limits.check(worker)
        coroutines.prepare(worker.app)
        with coroutines.serving(lambda call: coroutines.refuse_if_green(worker.pool_cls, call)):
            return original(worker, *args, **kwargs)

    module.WorkController.start = start


def change_loader(module: Any) -> None:
    """A child that is spawned, and not forked, imports the app anew, and builds its tracers after this method."""
    original = module.BaseLoader.init_worker_process

    @wraps(original)
    def init_worker_process(loader: Any) -> None:
        original(loader)
        if os.environ.get("FORKED_BY_MULTIPROCESSING"):
            from . import coroutines

            coroutines.prepare(loader.app)

    module.BaseLoader.init_worker_process = init_worker_process
