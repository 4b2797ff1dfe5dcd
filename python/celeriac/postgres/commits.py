"""A thread that watches the transactions in which callers have sent tasks, and wakes the workers after each commit.

Not every driver has a hook for commits, and a NOTIFY in the transaction would keep commits from sharing a disk flush.
Workers poll too, so a failure only logs. The thread also sends the callers' `task-sent` events, and runs the `Chores`:
the server calls, such as declarations, that they have postponed.
"""

from __future__ import annotations

import _thread
import os
import threading
from collections import deque
from collections.abc import Callable
from functools import cached_property
from logging import getLogger
from time import monotonic, sleep

from .chores import Chores
from .row import Outgoing
from .server import Server
from .waiting import LIMIT, Bell, wait

logger = getLogger(__package__)

#: The pause between two looks doubles from the first to the longest, until another task is sent.
FIRST_PAUSE = 0.005
LONGEST_PAUSE = 0.25
#: For how long after its last task a transaction is watched, and how many are.
WATCH_TIMEOUT = 30.0
MOST = 4096
#: The longest wait for the server.
TIMEOUT = 5.0
#: From this many queues on, the server wakes the workers of all queues, so no further names are collected.
MANY_QUEUES = 9


class Commits:
    def __init__(self, server: Server, chores: Chores, send: Callable[[Outgoing], int]) -> None:
        self.server, self.chores, self.send = server, chores, send
        self.pid = os.getpid()
        #: The transaction ids and queues that `watch` has got, until the thread moves them to `open`.
        self.arrivals: deque[tuple[str, set[str]]] = deque(maxlen=MOST)
        self.events: deque[Outgoing] = deque(maxlen=MOST)
        #: The queues of each open transaction, and when it is given up. The latest is last.
        self.open: dict[str, tuple[set[str], float]] = {}
        #: Locked while the thread runs. Nobody waits for it, so a signal's handler may send.
        self.is_running = threading.Lock()

    @cached_property
    def bell(self) -> Bell:
        return Bell()

    def watch(self, transaction_id: str, queues: set[str], events: list[Outgoing]) -> None:
        """It neither blocks nor raises. The events are sent whatever becomes of the transaction."""
        self.events.extend(events)
        self.arrivals.append((transaction_id, queues))
        self.start()

    def start(self) -> None:
        starts = self.is_running.acquire(blocking=False)  # false if the thread runs; the bell then ends its pause
        try:
            self.bell.ring()
            if starts:
                # A `Thread` would wait for its start, and fail at its end as a greenlet that has survived a fork.
                _thread.start_new_thread(self.run, ())
        except (OSError, RuntimeError) as error:
            logger.info("Workers find these tasks by polling: %r", error)
            if starts:
                self.is_running.release()

    def run(self) -> None:
        pause = FIRST_PAUSE
        while True:
            sleep(FIRST_PAUSE)
            if os.getpid() != self.pid:  # a greenlet survives a fork
                return
            self.bell.clear()
            pause = FIRST_PAUSE if self.arrivals else min(2 * pause, LONGEST_PAUSE)
            self.look()
            if self.open:
                wait([self.bell.fd], pause - FIRST_PAUSE)
                continue
            self.is_running.release()  # work may have come just before this, and then has started no thread
            if not (self.arrivals or self.events) or not self.is_running.acquire(blocking=False):
                return

    def look(self) -> None:
        """Does one round of the thread's work, within `TIMEOUT`. A process that exits calls it a last time."""
        token = LIMIT.set(monotonic() + TIMEOUT)  # the deadline of all server calls below
        try:
            with self.server.turn():  # holds the lock of the process's connection
                if os.getpid() == self.pid:
                    self.chores.run()
                    self.send_events()
                    self.announce()
        except Exception as error:
            logger.info("Workers find these tasks by polling: %r", error)
            self.arrivals.clear()
            self.events.clear()
            self.open = {}
        finally:
            LIMIT.reset(token)

    def send_events(self) -> None:
        try:
            while self.events:
                self.send(self.events.popleft())
        except Exception as error:
            logger.warning("Cannot send the event task-sent: %r", error)
            self.events.clear()

    def announce(self) -> None:
        """Has the server wake the workers for the transactions that have committed, and keeps those still open."""
        self.update()
        pairs = [(one, queue) for one, (queues, _) in self.open.items() for queue in queues]
        still_open = self.server.call("CALL @schema@.announce($1, $2)", *map(list, zip(*pairs)))[0] if pairs else ()
        self.open = {one: self.open[one] for one in sorted(still_open, key=lambda one: self.open[one][1])}

    def update(self) -> None:
        """Moves `arrivals` to the end of `open`, and drops the transactions that are too old or too many."""
        now = monotonic()
        for _ in range(len(self.arrivals)):
            transaction_id, queues = self.arrivals.popleft()
            known = self.open.pop(transaction_id, (set(), now))[0]
            self.open[transaction_id] = (known | queues if len(known) < MANY_QUEUES else known, now + WATCH_TIMEOUT)
        self.open = {one: entry for one, entry in list(self.open.items())[-MOST:] if entry[1] > now}
