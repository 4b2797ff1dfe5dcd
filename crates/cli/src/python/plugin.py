"""Exits with 42 if a package has added the command of the first argument to Celery (`celery/bin/celery.py`)."""

import os
import sys


def is_installed(command: str) -> bool:
    sys.path[:] = [*filter(None, sys.path), os.getcwd()]
    import signal
    from importlib.metadata import distributions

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


os._exit(42 if is_installed(sys.argv[1]) else 0)
