"""`beat`, `schedule`, `monitor` and `failed`: finds the app, and runs Celery's own command `beat` or the messenger.

Celery's group of commands is not imported, because it loads all other commands and their plugins.
"""

from __future__ import annotations

import json
import os
import sys
from typing import Any

import click
from celery.apps.beat import Beat
from celery.bin.base import CeleryOption, CLIContext
from celery.bin.beat import beat

from .. import application
from ..own_settings import own_setting
from ..start import titles
from . import start
from .service import Service

#: The options of health checks, with their values and descriptions.
HEALTH = {
    "--http": ("IP:PORT", "Serve /livez, /readyz, /startupz and /metrics on this address."),
    "--liveness-file": ("FILE", "Rewrite this file every second while the scheduler is live."),
    "--liveness-timeout": ("SECONDS", "Fail the liveness check when this process does not respond for this long."),
}


def main(options: str, command: str, *words: str) -> None:
    """`options` are those before the command, as JSON (`options.py`)."""
    given = json.loads(options)
    try:
        app = application.of(given)
    except application.Unusable as error:
        error.show()
        sys.exit(2)
    if command == "schedule":
        run_schedule(app, words)
    elif command in ("monitor", "failed"):
        from ..client import monitor

        monitor.run(app, [command, *words], own_setting(app, "celeriac_beat_name"))
    else:
        run_beat(app, given, words)


def run_beat(app: Any, given: dict[str, Any], words: tuple[str, ...]) -> None:
    titles.install()
    Beat.Service = Service
    for name, (value, text) in HEALTH.items():
        shown = {"metavar": value, "help": text, "help_group": "Options of celeriac only"}
        beat.params.append(CeleryOption([name], expose_value=False, callback=to_environment, **shown))
    for kind in ("beat", "preload"):
        beat.params.extend(app.user_options.get(kind, ()))
    state = CLIContext(app, bool(given.get("no_color")), given.get("workdir"), bool(given.get("quiet")))
    group = click.Context(click.Group(), info_name="celery", obj=state, auto_envvar_prefix="CELERY")
    beat.main(words, "beat", parent=group)


def to_environment(_: Any, option: Any, value: str | None) -> None:
    """The messenger reads these options from there."""
    if value is not None:
        os.environ[f"CELERIAC_{option.name.upper()}"] = value


def run_schedule(app: Any, words: tuple[str, ...]) -> None:
    """The messenger prints the answer, and says with which code to exit."""
    link = start.messenger({**start.facts(app, "command"), "words": ["schedule", *words]})
    while link.is_open:
        link.serve(1)
    sys.exit(f"Error: {link.heard.get('standalone', 'the messenger has ended')}")
