"""The app's own remote control commands."""

from __future__ import annotations

from typing import Any

from celery.worker.control import Panel


def control_facts() -> dict[str, Any]:
    """The remote control commands that are not Celery's."""
    return {
        name: {"type": meta.type, "alias": meta.alias, "visible": meta.visible, "help": meta.help,
               "signature": meta.signature, "variadic": meta.variadic, "default_timeout": meta.default_timeout,
               "args": [argument[0] for argument in meta.args or ()]}
        for name, meta in Panel.meta.items()
        if not Panel.data[name].__module__.startswith("celery.")
    }  # fmt: skip
