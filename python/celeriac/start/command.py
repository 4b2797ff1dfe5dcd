"""`celeriac worker`: finds the app, and runs Celery's own command `worker`, which converts and checks the options.

Celery's group of commands is not imported, because it loads all other commands and their plugins.
"""

from __future__ import annotations

import sys
from typing import Any

import click
from celery.bin.base import CLIContext
from celery.bin.worker import worker as command

from .. import application, process, versions
from ..messenger import link
from ..report.values import path

#: Options that older versions of Celery lack. `application.of` makes settings of them.
AS_SETTINGS = ("disable_prefetch", "pool_start_method")


def run(given: dict[str, Any]) -> None:
    """Runs the worker, and exits with its code. `given` has the options that the Rust command has parsed, by name."""
    try:
        with parse(application.of(given), given) as context:
            command.invoke(context)
    except (application.Unusable, click.ClickException) as error:
        error.show()
        code = getattr(error, "exit_code", 2)
        link.report_failure(code, str(error))
        sys.exit(code)
    except click.exceptions.Exit as end:
        link.report_failure(end.exit_code, "")
        sys.exit(end.exit_code)
    except Exception as error:
        link.report_failure(1, repr(error))
        raise


def parse(app: Any, given: dict[str, Any]) -> Any:
    """The context of the command, with the options that the app adds. `given["user"]` has the words for those."""
    words = [word for option in command.params for word in words_of(option, given)]
    for kind in ("worker", "preload"):
        # Celery's group has added them if a program runs `check` through it.
        command.params.extend(option for option in app.user_options.get(kind, ()) if option not in command.params)
    state = CLIContext(app, bool(given.get("no_color")), given.get("workdir"), bool(given.get("quiet")))
    group = click.Context(click.Group(), info_name="celery", obj=state, auto_envvar_prefix="CELERY")
    context = command.make_context("worker", [*words, *given.get("user", ())], parent=group)
    adjust(context.params, app.conf, given)
    return context


def words_of(option: Any, given: dict[str, Any]) -> list[str]:
    """An option's value in `given`, as words of Celery's command line."""
    value = given.get(option.name)
    if value is None or value is False or option.name in AS_SETTINGS:
        return []
    if option.is_flag:
        return [option.opts[0]]
    return [option.opts[0], ",".join(map(str, value)) if isinstance(value, (list, tuple)) else str(value)]


def adjust(values: dict[str, Any], conf: Any, given: dict[str, Any]) -> None:
    """Corrects the parsed options where Celery's command would act differently, or does so only from version 5.4 on."""
    for name in ("logfile", "pidfile", "uid", "gid", "umask"):
        values[name] = values[name] or conf.get(f"worker_{name}")
    for name in ("logfile", "pidfile", "statedb"):
        values[name] = path(name, values[name], [])  # makes text of a `Path`, and uses neither other argument
    # Celery's command expands `%` in these paths, and the worker does so again, so an escaped one is doubled.
    for name in ("pidfile", "statedb") if versions.IS_5_7 else ():
        values[name] = values[name] and values[name].replace("%%", "%%%%")
    # The command `celeriac` has detached already, so user, group and umask change here, also in the foreground.
    process.become(values["uid"], values["gid"], values["umask"])
    values.update(detach=False, uid=None, gid=None)
    # Only a given value counts. Celery would replace 0, and read the setting before `celeryd_init` can change it.
    multiplier = given.get("prefetch_multiplier")
    values["prefetch_multiplier"] = None if multiplier is None else int(multiplier)
