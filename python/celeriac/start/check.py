"""Starts the Python process of `celeriac check`, which loads the app. The package `celeriac.check` does the rest."""

from __future__ import annotations

import os
import sys
from _socket import socketpair
from collections.abc import Callable
from functools import partial
from typing import Any, NoReturn

from ..messenger import link
from ..messenger.program import find_program
from . import launch


def prepare(descriptor: str) -> Callable[[], None]:
    """Starts as a worker does, but reports a failure to the Rust command, on the socket with this descriptor."""
    try:
        return partial(main, launch.prepare(descriptor))
    except ModuleNotFoundError as error:
        advice = "Activate the app's virtual environment, or name its interpreter: --python PATH."
        link.report_failure(1, f"{sys.executable} has no Celery ({error}). {advice}")
        sys.exit(1)
    except SystemExit as end:
        link.report_failure(1, " ".join(str(end).removeprefix("Error: ").splitlines()))
        raise


def main(run_command: Callable[[], None]) -> None:
    from ..check import main as check
    from . import command

    command.parse = partial(check.parse, command.parse)
    check.main(run_command)


def run_with(app: Any, words: list[str]) -> NoReturn:
    """Checks an app that a program has already loaded. A forked child keeps it, and this process becomes `celeriac`."""
    from .. import application

    program, (ours, theirs) = find_program(), socketpair()
    sys.stdout.flush()
    if pid := os.fork():
        os.set_inheritable(theirs.fileno(), True)
        try:
            os.execvp(program, [program, "check-loaded", str(theirs.fileno()), str(pid), "check", *words])
        except OSError as error:
            sys.exit(f"Error: cannot run the command celeriac: {error}")
    try:
        theirs.close()
        # The app's output may contain passwords, and must not mix with JSON.
        nowhere = os.open(os.devnull, os.O_RDWR)
        for fd in range(3):
            os.dup2(nowhere, fd)
        application.of = partial(application.configured, app)  # the start uses this app, and imports none
        prepare(str(ours.detach()))()
    finally:
        os._exit(1)
