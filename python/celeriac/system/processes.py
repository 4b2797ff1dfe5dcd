"""Watches the processes that the main process has started: the children of the pool, and helpers such as beat."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from .. import wire

#: Seconds between two checks of a process, where Python or the kernel has no pidfds.
CHECK_INTERVAL = 0.1


class Processes:
    def __init__(self, hub: Any) -> None:
        self.hub = hub
        #: By process id: what is called with the id and the exit code, and the pidfd.
        self.watched: dict[int, tuple[Callable[[int, int], Any], int | None]] = {}

    def watch(self, pid: int, on_exit: Callable[[int, int], Any]) -> None:
        try:
            pidfd = os.pidfd_open(pid)
        except (AttributeError, OSError):
            self.watched[pid] = on_exit, None
            self.reap(pid)
        else:
            self.watched[pid] = on_exit, pidfd
            self.hub.add_reader(pidfd, self.reap, pid)

    def reap(self, pid: int) -> None:
        if pid not in self.watched:
            return
        code = exit_code(pid, os.WNOHANG)
        if code is not None:
            self.forget(pid)(pid, code)
        elif self.watched[pid][1] is None:
            self.hub.call_later(CHECK_INTERVAL, self.reap, pid)

    def wait(self, pid: int, seconds: float) -> None:
        """Blocks until a process has ended, for this long at most."""
        if (pidfd := self.watched[pid][1]) is not None:
            poll = wire.poll()
            poll.register(pidfd, wire.POLLIN)
            poll.poll(seconds * 1000)
            return
        deadline = time.monotonic() + seconds
        with suppress(ChildProcessError):  # the app has reaped it
            while not os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) and time.monotonic() < deadline:
                wire.sleep(CHECK_INTERVAL)

    def kill_all(self) -> None:
        for pid in list(self.watched):
            self.forget(pid)
            with suppress(OSError):  # the app has reaped it, or it has become another user
                os.kill(pid, signal.SIGKILL)
                exit_code(pid, 0)

    def forget(self, pid: int) -> Callable[[int, int], Any]:
        on_exit, pidfd = self.watched.pop(pid)
        if pidfd is not None:
            self.hub.remove(pidfd)
            wire.close(pidfd)
        return on_exit

    def let_go(self) -> None:
        """In a forked process: closes the inherited pidfds of the other processes."""
        for _, pidfd in self.watched.values():
            if pidfd is not None:
                wire.close(pidfd)


def exit_code(pid: int, options: int) -> int | None:
    """The exit code of a process, or its signal as a negative number. `None` means that it has not ended."""
    try:
        has_ended, status = wire.waitpid(pid, options)
    except ChildProcessError:  # the app has reaped it, so nobody knows how it ended
        return 0
    return os.waitstatus_to_exitcode(status) if has_ended else None
