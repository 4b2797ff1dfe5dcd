"""When a queue is polled next. Times are in seconds. A *wakeup*, a NOTIFY or a send of this process, ends a pause.

`crates/postgres/src/consume/pace.rs` states the rules. Both files pass the cases in `crates/postgres/tests/pace.txt`.
Only Python also polls for replies: `owner.py` passes `REPLY_PAUSE` as `wait` while a client awaits them.
In the *quiet time* that a notification names, senders notify nobody, so a poll is due at its end.
"""

from __future__ import annotations

import math
from enum import Enum, auto

FIRST_PAUSE = 0.01
SHORT_PAUSE = 0.25
LONGEST_PAUSE = 1.0
LONGEST_UNNOTIFIED_PAUSE = 0.5


class Found(Enum):
    #: As much as there was room for, so there may be more.
    ENOUGH = auto()
    ROWS = auto()  # stored messages, such as tasks, but fewer than that
    TRANSIENT_MESSAGES = auto()  # such as heartbeats, which come without a notification
    NOTHING = auto()


class Pace:
    def __init__(self) -> None:
        self.due = -math.inf
        #: The end of the quiet time of the last notification, if that is still ahead.
        self.unnotified_until = math.inf
        self.pause = FIRST_PAUSE / 2  # the first empty poll doubles it
        #: Whether a wakeup has come since the last poll.
        self.is_woken = False

    def goes_along(self, now: float) -> bool:
        """Whether a poll for another queue includes this one, because it is due within half its pause."""
        return now >= self.due - self.pause / 2

    def wake(self, now: float, quiet: float) -> None:
        """A message has arrived. For the time `quiet`, further ones come without a notification."""
        self.due, self.is_woken = now, True
        if quiet:
            self.unnotified_until = now + min(quiet, LONGEST_PAUSE)

    def polled(self, asked: float, found: Found, wait: float | None, listens: bool) -> None:
        """Plans the poll after one that began at `asked`, within `wait` seconds. With `listens`, NOTIFY arrives."""
        if self.unnotified_until <= asked:
            self.unnotified_until = math.inf
        was_woken, self.is_woken = self.is_woken, False
        if found in (Found.ENOUGH, Found.ROWS) and not listens:
            self.pause = FIRST_PAUSE  # no NOTIFY will announce the next task
        elif found is Found.TRANSIENT_MESSAGES and was_woken:
            self.pause = max(self.pause, SHORT_PAUSE)  # wakeups announce these messages, so a long pause can stay
        elif found is not Found.NOTHING:
            self.pause = SHORT_PAUSE
        elif self.pause < SHORT_PAUSE:
            self.pause *= 2
        else:
            self.pause = LONGEST_PAUSE if listens else LONGEST_UNNOTIFIED_PAUSE
        pause = min(self.pause, math.inf if wait is None else wait)
        self.due = min(self.unnotified_until, asked if found is Found.ENOUGH else asked + pause)
