"""Starts a worker's Python process. gevent or eventlet must patch Python before Celery loads, so imports are late."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from ..compat import preloaded
from ..messenger import link
from ..system import titles
from ..system.green import LIBRARIES
from . import hook


def prepare(*descriptors: str) -> Callable[[], None]:
    """Imports Celery and the package. Returns the main function of the main process, or of a spawned child."""
    fd, *known = map(int, descriptors)  # the socket to the messenger; only a spawned child gets further descriptors
    if known:
        titles.setproctitle("[celeryd]")
        hook.check_celery()  # imports Celery, and exits if its version is not supported
        from .. import spawn

        titles.install()  # Celery sets its process titles through that module
        return partial(spawn.main, fd, *known)
    given = link.adopt(fd).options  # the command line, as the Rust command has parsed it
    patch(given.get("pool"))
    hook.install(hook.CHANGES)  # patches Celery's modules, so that celeriac runs their workers and schedulers
    # Celery is imported before the current folder is in the module path, where an app's `celery.py` would hide it.
    # `celery.apps.worker` is imported only after the app, whose logging setup could disable its logger (`logs.py`).
    hook.check_celery()
    from ..main import state, worker  # noqa: F401

    state.install()  # makes `celery.worker.state` show the messenger's state
    with hidden("pygments"):  # Celery's command would load it, for colours that a worker does not show
        from . import command

    preloaded.before_app()  # this line and the next import what Celery's worker would have by now; apps rely on it
    preloaded.for_pool_option(given.get("pool"))
    titles.install()
    return partial(command.run, given)


@contextmanager
def hidden(module: str) -> Iterator[None]:
    """Makes the import of a module fail, unless it is loaded."""
    modules: dict[str, Any] = sys.modules
    modules.setdefault(module, None)
    try:
        yield
    finally:
        if modules[module] is None:
            del modules[module]


def patch(pool: str | None) -> None:
    """Applies the monkey patches of a green pool (`celery/__init__.py`, `maybe_patch_concurrency`)."""
    if pool not in LIBRARIES:
        return
    try:
        LIBRARIES[pool]().patch()
    except ModuleNotFoundError as error:
        sys.exit(f"Error: cannot use the pool {pool} ({error}).\nInstall it: {sys.executable} -m pip install {pool}")
