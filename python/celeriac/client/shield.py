"""Delays signals, so that they do not end the scheduler while it is sending a periodic task."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

#: Seconds for which a signal waits at most. Code of the app may hang.
MAX_DELAY = 2


class Shield:
    """Delays SIGTERM and SIGINT until its block ends."""

    def __init__(self) -> None:
        self.is_up = False
        #: The handlers that wait, by their signals, and since when.
        self.delayed: dict[int, Callable[[], Any]] = {}
        self.since = 0.0

    def install(self) -> None:
        """Wraps the handlers that Celery and the app have installed."""
        for signum in (signal.SIGTERM, signal.SIGINT):
            handler = signal.getsignal(signum)
            if callable(handler) and getattr(handler, "func", None) != self.handle:
                with suppress(ValueError):  # outside of the main thread
                    signal.signal(signum, partial(self.handle, handler))

    def handle(self, handler: Callable[..., Any], signum: int, frame: Any) -> None:
        if not self.delayed:
            self.since = time.monotonic()
        self.delayed[signum] = partial(handler, signum, frame)
        if not self.is_up or self.is_overdue():
            self.run_delayed()

    def is_overdue(self) -> bool:
        return time.monotonic() - self.since > MAX_DELAY

    def remind(self) -> None:
        """Sends overdue signals again, so that their handlers run within the block. Another thread calls it."""
        for signum in list(self.delayed) if self.is_overdue() else ():
            os.kill(os.getpid(), signum)

    def run_delayed(self) -> None:
        delayed, self.delayed = self.delayed, {}
        for handler in delayed.values():
            handler()

    def __enter__(self) -> None:
        self.is_up = True

    def __exit__(self, *_: object) -> None:
        self.is_up = False
        self.run_delayed()


shield = Shield()
