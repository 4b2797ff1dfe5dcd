"""The app's own remote control commands."""

from __future__ import annotations

from typing import Any

from celery.worker.control import Panel

#: What Celery knows of a command that was registered by a decorator.
DESCRIPTION = ("type", "alias", "visible", "help", "signature", "variadic", "default_timeout")


def own_commands() -> list[str]:
    """The remote control commands that are not Celery's. A worker answers all in `Panel.data`, described or not."""
    return [name for name, run in Panel.data.items() if not str(getattr(run, "__module__", "")).startswith("celery.")]


def control_facts() -> dict[str, Any]:
    own = own_commands()
    aliases = [getattr(Panel.meta.get(name), "alias", None) for name in own]
    return {name: described(Panel.meta.get(name)) for name in own if name in Panel.meta or name not in aliases}


def described(meta: Any) -> dict[str, Any]:
    facts = {name: getattr(meta, name, None) for name in DESCRIPTION}
    return {**facts, "args": argument_names(getattr(meta, "args", None))}


def argument_names(arguments: Any) -> list[str]:
    """The names in pairs of name and type. Only Celery's command line reads these, so any other form is allowed."""
    if not isinstance(arguments, (list, tuple, dict)):
        return []
    firsts = (item[0] if isinstance(item, (list, tuple)) and item else item for item in arguments)
    return [name for name in firsts if isinstance(name, str)]
