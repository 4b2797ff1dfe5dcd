"""The *link* is the socket for the messenger's requests to the main process (`crates/python/src/host/link.rs`)."""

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
from ..system.marks import remove_marks
from . import calls, sockets, worker_page
from .program import find_program, start_messenger


class Link(wire.Stream):
    """Also holds the socket for calls, and the `lifeline`: a pipe whose closing by the messenger kills this process."""

    def __init__(self, fd: int) -> None:
        super().__init__(fd)
        os.set_inheritable(fd, False)
        self.environment = dict(os.environ)  # for a restart, with the *marks*: variables that say how it was started
        remove_marks()
        message: Any = self.receive() or (("exit", 1), ())
        (kind, *arguments), fds = message
        if kind == "exit":  # the messenger has printed why
            sys.exit(arguments[0])
        self.options: dict[str, Any] = arguments[0]
        self.calls, self.lifeline = wire.Stream(fds[0]), fds[1]
        if len(fds) > 2:  # the worker's page; an older messenger sends none, and its version is reported later
            worker_page.adopt(fds[2])
        with suppress(OSError):  # in a sandbox; the end of the socket is noticed later
            fcntl.fcntl(self.lifeline, fcntl.F_SETOWN, os.getpid())
            fcntl.fcntl(self.lifeline, fcntl.F_SETSIG, signal.SIGKILL)
            fcntl.fcntl(self.lifeline, fcntl.F_SETFL, os.O_ASYNC)  # the kernel sends that signal when the pipe closes
        self.poller = wire.poll()
        self.poller.register(fd, wire.POLLIN)

    def has_message(self) -> bool:
        return bool(self.poller.poll(0))

    def outlive_messenger(self) -> None:
        fcntl.fcntl(self.lifeline, fcntl.F_SETFL, 0)

    def end(self) -> None:
        """Lets the messenger exit, and waits for it."""
        self.outlive_messenger()
        with suppress(OSError):
            self.socket.shutdown(2)  # in both directions, and also for processes that C code has forked
        forget(sockets.current())
        with suppress(ChildProcessError):  # it is the parent of this process, or the app has reaped it
            wire.waitpid(self.options["messenger"], 0)


def adopt(fd: int) -> Link:
    """Takes the link of a messenger that runs already."""
    link = sockets.current().link = Link(fd)
    atexit.register(end)
    return link


def end() -> None:
    """Ends the link at exit. If it merely closed, the messenger would end, and the lifeline would kill this process."""
    if link := sockets.current().link:
        link.end()


def current() -> Link:
    """The link of this process. The messenger starts now, unless the command `celeriac` has started it."""
    link: Link | None = sockets.current().link
    if link:
        return link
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
    if link := sockets.current().link:
        with suppress(OSError):
            link.send(("failed", code, text))


def after_fork() -> None:
    calls.after_fork()
    for one in sockets.ALL:
        forget(one)


def forget(owner: sockets.Sockets) -> None:
    """Closes this process's descriptors."""
    link, owner.link, owner.channel = owner.link, None, None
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


os.register_at_fork(after_in_child=after_fork)
