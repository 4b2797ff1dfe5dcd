"""Has a process send its workflows to PostgreSQL in batches, with the fast paths that save most for a group."""

from __future__ import annotations

from typing import Any

from .compat import imports
from .compat.patch import wrap
from .postgres.batches import workflows


def install() -> None:
    imports.install({"celery.canvas": change_canvas})


def change_canvas(module: Any) -> None:
    workflows.change_canvas(module)
    wrap(module.group, "apply_async", send_group)


def send_group(original: Any, group: Any, /, *args: Any, **options: Any) -> Any:
    if workflows.applies(group.app):
        from .fast import install_for_sender

        install_for_sender(group.app)
    return original(group, *args, **options)
