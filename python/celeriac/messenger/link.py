"""The link: the socket on which the messenger sends requests (`crates/python/src/host/link.rs`)."""

from __future__ import annotations

import atexit
import fcntl
import os
import signal
import sys
from contextlib import suppress
from typing import Any

import celeriac

from .. import wire
from . import calls
from .program import find_program, start_messenger

#: The link of this process, from the messenger's start to its end.
_current: Link | None = None


class Link(wire.Stream):
    """Besides its socket, it holds the socket for calls, and a pipe whose end kills this process."""

    def __init__(self, fd: int) -> None:
        super().__init__(fd)
        os.set_inheritable(fd, False)
        self.environment = dict(os.environ)
        message: Any = self.receive() or (("exit", 1), ())
        (kind, *arguments), fds = message
        if kind == "exit":  # the messenger has printed why
            sys.exit(arguments[0])
        self.options: dict[str, Any] = arguments[0]
        self.calls, self.lifeline = wire.Stream(fds[0]), fds[1]
        with suppress(OSError):  # in a sandbox; the end of the socket is noticed later
            fcntl.fcntl(self.lifeline, fcntl.F_SETOWN, os.getpid())
            fcntl.fcntl(self.lifeline, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(self.lifeline, fcntl.F_SETFL, os.O_ASYNC)
        self.poller = wire.poll()
        self.poller.register(fd, wire.POLLIN)

    def has_message(self) -> bool:
        return bool(self.poller.poll(0))

    def end(self) -> None:
        """Lets the messenger exit, and waits for it."""
        fcntl.fcntl(self.lifeline, fcntl.F_SETFL, 0)
        with suppress(OSError):
            self.socket.shutdown(2)  # also for processes that C code has forked
        forget()
        with suppress(ChildProcessError):  # it is the parent of this process, or the app has reaped it
            wire.waitpid(self.options["messenger"], 0)


def adopt(fd: int) -> Link:
    """Takes the link of a messenger that runs already."""
    global _current
    _current = Link(fd)
    atexit.register(end)
    return _current


def end() -> None:
    """An interpreter that exits closes the link, and the end of the messenger would kill it in the middle of that."""
    if _current is not None:
        _current.end()


def current() -> Link:
    """The link of this process. The messenger starts now, unless the command `celeriac` has started it."""
    if _current is not None:
        return _current
    try:
        _, fd = start_messenger("messenger", os.environ)
    except OSError as error:
        sys.exit(f"Error: cannot run the command celeriac: {error}")
    link = adopt(fd)
    if (version := link.options["version"]) != celeriac.__version__:
        link.end()
        program = find_program()
        sys.exit(f"Error: {program} has version {version}, but the package has {celeriac.__version__}; reinstall it")
    return link


def report_failure(code: int, text: str) -> None:
    """Tells the messenger that the app did not start. This does nothing after the worker has run."""
    if _current is not None:
        with suppress(OSError):
            _current.send(("failed", code, text))


def forget() -> None:
    """Closes this process's descriptors. Every forked process does so."""
    global _current
    calls.disconnect()
    link, _current = _current, None
    if link is not None:
        link.close()
        link.calls.close()
        wire.close(link.lifeline)


def package_path() -> str:
    """The entry of the module path that this package was found in."""
    return os.path.dirname(celeriac.__path__[0])


def package_descriptor() -> int | None:
    """The memfd that has the package, if the command `celeriac` has started this interpreter."""
    folder, name = os.path.split(package_path())
    return int(name) if folder in ("/dev/fd", "/proc/self/fd") else None


os.register_at_fork(after_in_child=forget)
