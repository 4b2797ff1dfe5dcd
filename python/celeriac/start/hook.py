"""Takes over Celery's workers and schedulers. `install` runs each of `CHANGES` when its module is imported."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from ..compat.imports import install as install
from ..compat.patch import replace_directly
from ..pools import ALIASES  # the names of celeriac's own pools


def check_celery() -> None:
    """Exits with a clear message if the worker's modules could not be imported, or would fail tasks."""
    from .. import versions  # noqa: F401  it exits if Celery is too old
    from ..compat import installed, private_names

    for package in ("atexit", "billiard", "kombu", "threading"):  # the check leaves out what is not imported
        import_module(package)
    installed.require(private_names.WORKER)


def change_worker(module: Any) -> None:
    check_celery()
    from ..main import process_signals, worker

    sys.modules["celery.concurrency"].ALIASES.update(ALIASES)
    worker.install(module.Worker)
    process_signals.note_installers(module)  # remembers Celery's functions that install signal handlers


def change_command(module: Any) -> None:
    module.concurrency.ALIASES.update(ALIASES)
    module.WORKERS_POOL.choices = module.concurrency.get_available_pool_names()
    module.detach = partial(detach, module.detach)


def detach(original: Callable[..., Any], path: str, argv: list[str], **options: Any) -> Any:
    """`--detach` starts `python -m celery` in the background, which would be Celery's worker."""
    from ..messenger.program import find_program
    from ..system.marks import mark_as_module

    mark_as_module(options.pop("executable", None) or path)  # tells celeriac which Python to use
    return original(find_program(), argv[2:], **options)  # without `-m celery`


def change_beat(module: Any) -> None:
    from ..beat.service import Service

    module.Beat.Service = Service


def change_service(module: Any) -> None:
    def start(service: Any, *args: Any, **kwargs: Any) -> Any:
        from ..beat.service import Service

        if not isinstance(service, Service):
            print("celeriac: cannot take over the program's own beat service. Start only one.", file=sys.stderr)
        return original(service, *args, **kwargs)

    original = replace_directly(module.Service, start)


def change_loader(module: Any) -> None:
    """Lets Celery accept celeriac's own settings as `name=value` on the command line."""
    from ..compat.own_settings import with_type

    def cmdline_config_parser(loader: Any, args: Any, *others: Any, **options: Any) -> Any:
        return original(loader, list(map(with_type, args)), *others, **options)

    original = replace_directly(module.BaseLoader, cmdline_config_parser)


CHANGES: dict[str, Callable[[Any], None]] = {
    "celery.apps.beat": change_beat,
    "celery.apps.worker": change_worker,
    "celery.beat": change_service,
    "celery.bin.worker": change_command,
    "celery.loaders.base": change_loader,
}
