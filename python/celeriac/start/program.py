"""`celeriac.install()`: the hook, and celeriac's commands within Celery's."""

from typing import Any

from . import hook


def install() -> None:
    hook.install({**hook.CHANGES, "celery.bin.celery": change_group})


def change_group(module: Any) -> None:
    from . import subcommands

    if hasattr(module, "celery"):  # not yet, if the import of a plugin calls `install`
        subcommands.add_to(module.celery)
