"""`beat`, `schedule`, `monitor` and `failed`: finds the app, and runs Celery's own command `beat` or the messenger.

Celery's group of commands is not imported, because it loads all other commands and their plugins.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import celery.loaders.base
import click
from celery.bin.base import CeleryOption, CLIContext
from celery.bin.beat import beat
from celery.utils.imports import load_extension_class_names

from .. import application, versions  # noqa: F401  `versions` exits if Celery is too old
from ..compat import preloaded
from ..compat.own_settings import own_setting
from ..messenger.program import set_program
from ..system import titles
from . import hook

#: The options of health checks, with their values and descriptions.
HEALTH = {
    "--http": ("IP:PORT", "Serve /livez, /readyz, /startupz and /metrics on this address."),
    "--liveness-file": ("FILE", "Rewrite this file every second while the scheduler is live."),
    "--liveness-timeout": ("SECONDS", "Fail the liveness check when this process does not respond for this long."),
}


def prepare(program: str, *arguments: str) -> Callable[[], None]:
    set_program(program)
    hook.change_loader(celery.loaders.base)  # lets the command line have celeriac's settings
    preloaded.before_app()  # the modules that Celery's own command would have loaded
    return partial(main, *arguments)


def main(options: str, command: str, *words: str) -> None:
    """`options` are those before the command, as JSON (`options.py`)."""
    given = json.loads(options)
    try:
        app = application.of(given)
    except application.Unusable as error:
        error.show()
        sys.exit(2)
    if command == "beat":
        run_beat(app, given, words)
    else:
        warn_of_plugin(command)
        run_client(app, [command, *words])


def warn_of_plugin(command: str) -> None:
    if command in dict(load_extension_class_names("celery.commands")):
        print(f"celeriac: this is celeriac's `{command}`. Run the plugin's with `celery`.", file=sys.stderr)


def run_client(app: Any, words: list[str]) -> None:
    """Runs `schedule`, `monitor`, `failed`, `limits`, `show` or `export-config`."""
    if words[0] == "schedule":
        run_schedule(app, words)
    elif words[0] == "export-config":
        from ..client import export

        export.run(app, words)
    else:
        from ..client import monitor

        monitor.run(app, words, own_setting(app, "celeriac_beat_name"))


def run_beat(app: Any, given: dict[str, Any], words: tuple[str, ...]) -> None:
    import celery.apps.beat  # creates the logger `celery.beat`, which comes after the app (`logs.py`)

    # Only this patch, now: `hook.install` would import modules after `--detach` has closed the zip of this package.
    hook.change_beat(celery.apps.beat)
    celery.apps.beat.Beat.Service.workers_variables = ()  # hides no variable of health checks from the messenger
    titles.install()  # sets the process title where setproctitle is missing
    for name, (value, text) in HEALTH.items():
        shown = {"metavar": value, "help": text, "help_group": "Options of celeriac only"}
        beat.params.append(CeleryOption([name], expose_value=False, callback=to_environment, **shown))
    for kind in ("beat", "preload"):
        beat.params.extend(app.user_options.get(kind, ()))
    state = CLIContext(app, bool(given.get("no_color")), given.get("workdir"), bool(given.get("quiet")))
    group = click.Context(click.Group(), info_name="celery", obj=state, auto_envvar_prefix="CELERY")
    beat.main(words, "beat", parent=group)


def to_environment(_: Any, option: Any, value: str | None) -> None:
    """Passes an option of `HEALTH` to the messenger, as an environment variable."""
    if value is not None:
        os.environ[f"CELERIAC_{option.name.upper()}"] = value


def run_schedule(app: Any, words: list[str]) -> None:
    """The messenger prints the answer, and says with which code to exit."""
    from ..beat import start
    from ..client.deployment import deployment_facts

    facts = {**start.facts(app, "command"), "words": words}
    if words[1:2] != ["list"]:
        try:
            app.loader.import_default_modules()
        except Exception as error:  # a broken release is a reason to pause
            print(f"Not all tasks and their queues are known: {error!r}", file=sys.stderr)
        facts.update(deployment_facts(app))
    start.messenger(facts).serve_command()
