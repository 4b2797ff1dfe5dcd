"""`celeriac.install()`: takes over Celery's worker and scheduler, and adds celeriac's commands to Celery's."""

from typing import Any

from . import hook


def install() -> None:
    hook.install({**hook.CHANGES, "celery.bin.celery": change_group})


def change_group(module: Any) -> None:
    if "celery" in vars(module):  # not yet, if the module is lazy or the import of a plugin calls `install`
        from . import subcommands

        subcommands.add_to(module.celery)
