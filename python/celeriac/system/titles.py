"""Process titles, which `ps` shows. Celery chooses them; this module sets them where setproctitle is missing."""

import os
import sys
from contextlib import suppress
from pathlib import Path

#: The command line. Without setproctitle, Celery keeps it and scripts search for it, so titles are appended to it.
_command: list[str] = []


def install() -> None:
    """Makes Celery set its titles through this module."""
    from celery import platforms

    platforms._setproctitle = sys.modules[__name__]


def show_command(words: list[str]) -> None:
    _command[:] = words
    show(" ".join(words), words)


def setproctitle(title: str) -> None:
    show(title, [*_command, title])


def show(title: str, words: list[str]) -> None:
    """Shows `title` by setproctitle, or else `words` by overwriting the command line, which breaks that library."""
    try:
        import setproctitle as library
    except ImportError:
        with suppress(ImportError, OSError, ValueError):  # no ctypes, no /proc, or an unusual C library
            overwrite_command_line(os.fsencode("\0".join(words)))
    else:
        library.setproctitle(title.encode(errors="replace").decode())


def overwrite_command_line(title: bytes) -> None:
    """Writes over the arguments of the process, which Python has copied. A longer title is cut."""
    import ctypes

    current = Path("/proc/self/cmdline").read_bytes()
    address = ctypes.c_void_p.in_dll(ctypes.CDLL(None), "program_invocation_name").value
    size = len(current)
    if address and ctypes.string_at(address, size) == current:
        ctypes.memmove(address, title[: size - 1].ljust(size, b"\0"), size)
