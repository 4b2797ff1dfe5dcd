"""The command `celeriac` on systems without a Rust build. It runs the command `celery` in its place."""

from __future__ import annotations

import os
import signal
import sys
from importlib.util import find_spec
from typing import NoReturn

from . import __version__, arguments
from .notice import REASON, announce


def main() -> None:
    """Runs Celery's command in this process, so that signals and the exit code are Celery's on every system."""
    # `before` has the global options, and `after` the arguments of the subcommand.
    before, command, after = arguments.split(sys.argv[1:])
    if "--version" in before or "-V" in before:
        print(f"celeriac {__version__} (pure Python; hands over to Celery)")
        return
    if command in arguments.OWN_COMMANDS:
        refuse(f"the command {command}")
    if command == "run":
        run(after[1:] if after[:1] == ["--"] else after)
    removed: list[str] = []
    if command in arguments.SERVICES:
        if missing := arguments.unavailable(after):
            refuse(missing)
        after, removed = arguments.without_own_options(after)
    if find_spec("celery") is None:
        fail(f"cannot hand over to Celery. Install it: {sys.executable} -m pip install celery", 1)

    successor = "Celery's worker" if command in ("multi", "worker") else "Celery"
    announce(successor, arguments.may_schedule(command, after), removed)
    # Celery has neither `help COMMAND` nor `-h`, so both become `--help`.
    if command == "help" or "-h" in before:
        sys.argv[1:] = [*after[:1], "--help"]
    elif command:
        sys.argv[1:] = [*before, command, *after]
    from celery.__main__ import main as celery

    celery()


def run(command: list[str]) -> NoReturn:
    """`celeriac run COMMAND`. The full build makes the command's workers celeriac's; here it runs unchanged."""
    if not command or command[0].startswith("-"):
        fail("usage: celeriac run COMMAND [ARGUMENT]...", 2)
    announce("Celery's worker", may_schedule=True)
    try:
        become(command)
    except OSError as error:
        # The exit codes of a shell.
        fail(f"cannot run {command[0]}: {error.strerror}", 127 if isinstance(error, FileNotFoundError) else 126)


def become(command: list[str]) -> NoReturn:
    if sys.platform == "win32":
        import shutil
        import subprocess

        # Windows cannot replace a process. Its console sends these signals to the command too.
        for number in (signal.SIGINT, signal.SIGBREAK):
            signal.signal(number, lambda *_: None)
        sys.exit(subprocess.call([shutil.which(command[0]) or command[0], *command[1:]]))
    # Python ignores these two signals, and the command would inherit that, so they get their default action back.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvp(command[0], command)


def refuse(subject: str) -> NoReturn:
    fail(f"{subject} is not available, because {REASON}. Use a Linux build, for example in a container.", 2)


def fail(message: str, code: int) -> NoReturn:
    print(f"celeriac: {message}", file=sys.stderr)
    sys.exit(code)
