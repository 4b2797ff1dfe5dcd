"""Exits with 42 if a package has added a command of this name to Celery (`celery/bin/celery.py`)."""

import os
import signal
import sys
from collections.abc import Callable
from importlib.metadata import distributions


def prepare(command: str) -> Callable[[], None]:
    sys.argv[1:] = [command]  # a plugin may read them when it is imported
    return lambda: os._exit(42 if is_installed(command) else 0)


def is_installed(command: str) -> bool:
    sys.path.append(os.getcwd())
    signal.alarm(60)  # ends an import that hangs
    entries = (entry for package in distributions() for entry in package.entry_points)
    for entry in (entry for entry in entries if entry.group == "celery.commands"):
        try:
            name = entry.load().name  # it may differ from that of the entry point
        except Exception:
            name = entry.name
        if name == command:
            return True
    return False
