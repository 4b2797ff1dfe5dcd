"""The first thing that a new interpreter does. Nothing here imports Celery before a green pool has patched Python."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import partial

from . import green, titles, wire


def prepare(package: int, fd: int, *known: int) -> Callable[[], None]:
    """Imports the rest of the package. Returns the main function of the zygote, or of a spawned child."""
    titles.setproctitle("[celeryd]")
    if known:
        from . import host

        return partial(host.run_spawned_child, fd, *known)
    link = wire.Stream(fd)
    message = link.receive()
    if message is None:
        os._exit(0)
    (_, given), _ = message
    patch(given.get("pool"))
    from . import host

    return partial(host.run_zygote, package, link, given)


def patch(pool: str | None) -> None:
    """Applies the monkey patches of a green pool (`celery/__init__.py`, `maybe_patch_concurrency`)."""
    if pool not in green.LIBRARIES:
        return
    try:
        green.LIBRARIES[pool]().patch()
    except ModuleNotFoundError as error:
        sys.exit(f"Error: cannot use the pool {pool} ({error}).\nInstall it: {sys.executable} -m pip install {pool}")
