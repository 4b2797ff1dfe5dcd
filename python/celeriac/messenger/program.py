"""Finds the command `celeriac`."""

import os


def find_program() -> str:
    """The program of `celeriac run`, or the one that was installed with this package. It need not be in `PATH`."""
    if program := os.environ.get("CELERIAC_PROGRAM"):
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
