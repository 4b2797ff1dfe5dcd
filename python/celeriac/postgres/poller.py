"""The thread that polls PostgreSQL and listens for NOTIFY, also while a task blocks Celery.

It drives the `Owner`, which holds the process's subscriptions and claimed messages under a lease that polls renew.
`Owner.needs_heir` means that there is no valid lease, so the next poll takes a new one, and `Owner.is_idle` that it has
no subscription and no message. A subscription's `inbox` passes messages and errors to its kombu connection.
"""

from __future__ import annotations

import math
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from logging import getLogger
from time import monotonic, sleep
from typing import Any

from kombu.utils.compat import detect_environment

from .deliveries import Window
from .errors import Lost, Refused
from .link import Link
from .owner import Owner
from .waiting import Bell, wait

logger = getLogger(__package__)

#: A frozen listener must not hold back the server's queue of notifications.
LISTEN = ("SET tcp_user_timeout = 30000", "LISTEN @schema@")
#: The pause after a failed attempt to listen.
LISTEN_PAUSE = 10.0
#: The pause after failed polls doubles from the first to the longest.
FIRST_RETRY = 0.5
LONGEST_RETRY = 8.0
#: An idle owner stays for so long, because a client that has asked for a result soon asks again.
LINGER = 3.0


class Poller:
    def __init__(self, owner: Owner) -> None:
        self.owner, self.server = owner, owner.server
        self.pid = os.getpid()
        self.bell: Bell | None = None
        self.thread: threading.Thread | None = None
        self.listener: Link | None = None
        #: Whether a call of the owner is under way. A signal's handler may interrupt it on the same thread.
        self.is_inside = False
        self.failures = 0
        #: The time at which the thread wakes by itself.
        self.sleeps_until = -math.inf
        #: When a caller last used the owner, and the earliest times for the next LISTEN and for a poll after a failure.
        self.used_at = self.listens_at = self.retries_at = -math.inf

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Gives a caller the owner under the server's lock. Afterwards it starts or wakes the thread if needed."""
        with self.server.turn():
            if self.is_inside:
                raise Lost("A signal's handler cannot consume while it interrupts a poll")
            try:
                self.is_inside, self.used_at = True, monotonic()
                yield
                self.failures, self.retries_at = 0, -math.inf
            finally:
                self.is_inside = False
                self.start()

    def settle(self, window: Window) -> None:
        """Sends the pending settlements, and refills this channel's prefetch. After an error, the thread retries."""
        if monotonic() < self.retries_at:
            raise Lost(f"The broker {self.server.address} is away; this is settled when it is back")
        with self.server.turn():
            if self.owner.ended and not self.is_inside:  # `ended` has the settlements that are not confirmed yet
                with self.turn():
                    twice(lambda: self.owner.poll(only=window))

    def start(self) -> None:
        if self.thread is None and not (self.owner.is_idle and self.owner.needs_heir):
            self.bell = Bell()  # a descriptor that `ring` makes readable, which ends the wait in `run`
            thread = threading.Thread(target=self.run, args=[self.bell], name="celeriac-postgres", daemon=True)
            thread.start()
            self.thread = thread
            if detect_environment() != "default":  # gevent or eventlet
                start_native_thread(self.renew_while_blocked, self.thread)
        self.hurry()

    def hurry(self) -> None:
        """Wakes the thread if a poll has become due before its time."""
        if self.thread and self.bell and self.owner.due() < self.sleeps_until:
            self.bell.ring()

    def run(self, bell: Bell) -> None:
        while os.getpid() == self.pid:  # a greenlet survives a fork
            self.sleeps_until = -math.inf
            bell.clear()
            self.listen()
            with self.server.lock:
                if self.owner.is_idle and (self.owner.needs_heir or monotonic() >= self.used_at + LINGER):
                    return self.stop()
                if monotonic() >= max(self.owner.due(), self.retries_at):
                    self.poll()
            # While this is infinite, `hurry` always rings, so no change is missed while `due` is computed.
            self.sleeps_until = math.inf
            due = max(self.owner.due(), self.retries_at)
            self.sleeps_until = min(due, monotonic() + LINGER)
            sockets = [self.listener.driver.socket()] if self.listener else []
            wait([bell.fd, *sockets], self.sleeps_until - monotonic())

    def poll(self) -> None:
        try:
            self.is_inside = True
            twice(self.owner.poll)
            self.failures = 0
        except Exception as error:
            self.retries_at = monotonic() + min(FIRST_RETRY * 2 ** min(self.failures, 10), LONGEST_RETRY)
            self.failures += 1
            for subscription in self.owner.subscriptions:
                subscription.inbox.error = error
                subscription.inbox.ring()
        else:
            self.forget_outage()
        finally:
            self.is_inside = False

    def forget_outage(self) -> None:
        """Drops clients' unread errors of a past outage. A greenlet worker needs its own to restart its mailbox."""
        workers = {one.inbox for one in self.owner.subscriptions if not one.no_ack}  # only workers acknowledge
        for inbox in {one.inbox for one in self.owner.subscriptions} - workers:
            if isinstance(inbox.error, Lost):
                inbox.error = None

    def stop(self) -> None:
        """Ends the thread and the lease. After a failure the lease stays, to keep a reconnecting client's queues."""
        self.thread, self.failures = None, 0
        self.drop_listener()
        if not self.owner.needs_heir:
            with suppress(Lost, Refused):
                self.owner.leave()
        self.server.close_if_unused()

    def listen(self) -> None:
        """Starts or stops listening, and wakes the notified queues. Polling alone suffices, so errors only log."""
        had_listened = self.owner.listens
        try:
            if not self.owner.may_listen:  # the server limits its listeners, and grants that right with the lease
                self.drop_listener()
            elif not self.listener and not self.failures and monotonic() >= self.listens_at:
                self.listener = self.server.connect()
                for statement in LISTEN:
                    self.listener.call(statement, deadline=monotonic() + self.server.address.connect_timeout)
                self.owner.listens = True
                self.owner.wake("")  # all queues, since no notification has arrived until now
            for payload in self.listener.notifications() if self.listener else ():
                quiet, _, queue = payload.partition(" ")
                # A payload is `QUIET QUEUE`: for QUIET ms, further messages of that queue come without a notification,
                # so it is polled again then. Any other payload is from another program, and wakes all queues.
                self.owner.wake(*((queue, float(quiet) / 1000) if quiet.isdecimal() else ("", 0.1)))
        except (Lost, Refused) as error:
            logger.info("Polling without notifications: %s", error)
            self.drop_listener()
            self.listens_at = monotonic() + (FIRST_RETRY if had_listened else LISTEN_PAUSE)

    def drop_listener(self) -> None:
        if self.listener:
            self.listener.close()
        self.listener, self.owner.listens = None, False

    def renew_while_blocked(self, thread: threading.Thread) -> None:
        """Renews the lease from a native thread. With gevent or eventlet, a task can keep the poller from running."""
        while self.thread is thread:
            # It renews once the polls have paused for a third of the lease, and looks often enough to be in time.
            sleep(self.owner.lapses_after / 4)
            if self.owner.id is not None and monotonic() - self.owner.polled_at > self.owner.lapses_after / 3:
                with suppress(Lost, Refused), closing(self.server.connect()) as link:
                    link.call("CALL @schema@.renew($1)", self.owner.id)


def twice(poll: Callable[[], Any]) -> Any:
    """Repeats a failed poll, which takes a new lease. So a cut connection or a lapsed lease disturbs nobody."""
    try:
        return poll()
    except Lost as error:
        logger.info("Taking a new lease: %s", error)
    return poll()


def start_native_thread(function: Callable[..., None], *args: Any) -> None:
    if detect_environment() == "gevent":
        start = sys.modules["gevent.monkey"].get_original("_thread", "start_new_thread")
    else:
        start = sys.modules["eventlet.patcher"].original("_thread").start_new_thread
    start(function, args)
