"""Finds the command `celeriac`, and starts it as a messenger."""

import os
from _socket import socketpair
from collections.abc import Mapping
from typing import Any

#: The variable's value at import, because a test may clear the environment later.
_GIVEN = os.environ.get("CELERIAC_PROGRAM")
_named = ""  # the path from `set_program`


def start_messenger(command: str, variables: Mapping[str, str]) -> tuple[int, int]:
    """Returns its process id, and the descriptor of this end of the link."""
    program, (ours, theirs) = find_program(), socketpair()
    try:
        os.set_inheritable(theirs.fileno(), True)
        return os.posix_spawnp(program, [program, command, str(theirs.fileno())], variables), ours.detach()
    finally:
        theirs.close()


def set_program(path: str) -> None:
    """Chooses the program for later messengers. An environment variable would leak to programs that the app starts."""
    global _named
    _named = path


def name_program(options: Mapping[str, Any]) -> None:
    """Chooses the program that has started this worker for later messengers. `options` come from its messenger."""
    if restart := options.get("restart"):
        set_program(os.fsdecode(restart["command"][0]))


def find_program() -> str:
    """The program of `celeriac run`, or the one that was installed with this package. It need not be in `PATH`."""
    if program := _named or os.environ.get("CELERIAC_PROGRAM", _GIVEN):
        return program
    from importlib import metadata
    from pathlib import Path
    from shutil import which

    try:
        files = metadata.files("celeriac") or []
    except metadata.PackageNotFoundError:
        files = []
    installed = [str(file.locate()) for file in files if file.name == "celeriac"]
    # `pip install --target` moves the program here after it has recorded its path.
    installed.append(str(Path(__file__).parents[2] / "bin" / "celeriac"))
    return next(filter(os.path.isfile, installed), None) or which("celeriac") or "celeriac"
