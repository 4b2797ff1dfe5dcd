"""The thread that reads states for all waits of a process, on the connection that its other calls use too.

It holds the server's lock only for a call. `sql/results/reading.sql` has the rules of notifications.
"""

from __future__ import annotations

import math
import os
import threading
from contextlib import suppress
from time import monotonic

from kombu.utils.compat import detect_environment
from kombu.utils.functional import LRUCache

from ..errors import Lost, Refused
from ..link import Link
from ..server import Server
from ..waiting import Bell, wait
from . import errors
from .waiter import Waiter

READ = "SELECT * FROM @schema@.read_results($1, true)"
AWAIT = "CALL @schema@.await_results($1, true)"
PROGRESS = "SELECT * FROM @schema@.read_progress($1, $2)"
#: The thread stays and listens for so long after the last wait, because a caller soon waits again.
LINGER = 3.0
#: The server notifies a task for a minute.
RENEWAL = 45.0
#: The pauses after a failed look, and after the server has had no place for another listener.
RETRY, LISTEN_PAUSE = 0.5, 10.0
#: The most tasks in one call, which other threads' sends have to wait for.
BATCH = 2000
#: For so many tasks, a process remembers the last progress that it has received.
REMEMBERED = 1000

watches: dict[Server, Watch] = {}


def watch_of(server: Server) -> Watch:
    return watches.get(server) or watches.setdefault(server, Watch(server))


class Watch:
    def __init__(self, server: Server) -> None:
        self.server, self.pid = server, os.getpid()
        self.waiters: set[Waiter] = set()
        self.is_running = threading.Lock()  # nobody waits for it
        self.bell = Bell()
        #: The keys that have been notified since the thread last looked.
        self.notified: set[str] = set()
        #: The time of each task's last progress, so that a caller who waits in turns gets no earlier state again.
        self.received = LRUCache(REMEMBERED)
        # eventlet lets only one green thread wait for a socket.
        self.listens_at = math.inf if detect_environment() == "eventlet" else -math.inf

    def add(self, waiter: Waiter) -> None:
        """It does not block. `waiters.discard` ends the wait."""
        self.waiters.add(waiter)
        if not self.is_running.acquire(blocking=False):
            return self.bell.ring()
        try:
            threading.Thread(target=self.run, name="celeriac-results", daemon=True).start()
        except RuntimeError:
            self.is_running.release()
            raise

    @property
    def listener(self) -> Link | None:
        link = self.server.link
        return link if link and link.on_notification else None

    def look(self, waiters: list[Waiter], deadline: float = math.inf) -> None:
        """Reads the next tasks of these waits in one call, unless their results are large."""
        with self.server.turn(deadline):
            link, now = self.listener, monotonic()
            small = [one for one in waiters if link and one.is_small]
            is_new = any(one.notified[0] is not link or one.notified[1] < now for one in small)
            asked = [(one, one.next_keys()) for one in waiters]
            keys = list({key: None for _, some in asked for key in some})
            ended = self.read(AWAIT if is_new else READ, keys, deadline)
            # In this order, no state is missing before a final one.
            self.follow([(one, key) for one, some in asked if not one.only_final for key in some], deadline)
            for one in small if is_new else ():
                one.notified = (link, now + RENEWAL)
            for one, some in asked:
                one.take(some, ended, link is not None and one.notified[0] is link, len(self.waiters))

    def read(self, sql: str, keys: list[str], deadline: float) -> dict[str, bytes]:
        found: dict[str, bytes] = {}
        while keys:
            places, metas, is_cut = self.server.call(sql, keys, deadline=deadline)
            found.update(zip((keys[place - 1] for place in places), metas))
            sql, keys = READ, keys[max(places) :] if is_cut else []
        return found

    def follow(self, tasks: list[tuple[Waiter, str]], deadline: float) -> None:
        """Gives each wait the new progress of its task. As on Redis, a new wait begins with the last known state."""
        for one, key in tasks:
            if one.left[key] is None:
                one.left[key] = self.received.get(key, 1) - 1
        is_cut = bool(tasks)
        while is_cut:
            keys, after = [key for _, key in tasks], [one.left[key] for one, key in tasks]
            places, times, metas, is_cut = self.server.call(PROGRESS, keys, after, deadline=deadline)
            for place, time, meta in zip(places, times, metas):
                one, key = tasks[place - 1]
                self.received[key] = time
                one.take_progress(key, time, meta)

    def run(self) -> None:
        while True:
            try:
                self.serve()
            finally:
                self.is_running.release()
            # A wait may have begun while it still counted as running.
            if os.getpid() != self.pid or not self.active() or not self.is_running.acquire(blocking=False):
                return

    def active(self) -> list[Waiter]:
        return [one for one in self.waiters.copy() if one.left]

    def serve(self) -> None:
        used_at = monotonic()
        while os.getpid() == self.pid:  # a greenlet survives a fork
            self.bell.clear()
            if waiters := self.active():
                self.step(waiters)
                used_at = monotonic()
            elif monotonic() >= used_at + LINGER:
                return self.stop_listening()
            sockets, due = [self.bell.fd], min((one.due for one in self.active()), default=None)
            if due is not None:
                with self.server.lock:
                    if (link := self.listener) and link.driver.is_idle():
                        sockets.append(link.driver.socket())
            with suppress(OSError, ValueError):  # another thread has closed the connection
                wait(sockets, (used_at + LINGER if due is None else due) - monotonic())

    def step(self, waiters: list[Waiter]) -> None:
        """Looks for those that are due, and for those that soon are, so that many waits share a call."""
        try:
            with self.server.turn():
                self.listen(waiters)
                notified, self.notified = self.notified, set()
                for one in waiters if notified else ():
                    if not one.left.keys().isdisjoint(notified):
                        one.due = -math.inf
            now = monotonic()
            if any(one.due <= now for one in waiters):
                for some in batches([one for one in waiters if one.due - one.pause / 2 <= now]):
                    self.look(some)
        except Exception as error:
            failure = errors.of_store(error) if isinstance(error, errors.OF_CONNECTION) else error
            for one in waiters:
                one.due, one.pause = monotonic() + RETRY, RETRY
                one.receive(None, failure)

    def listen(self, waiters: list[Waiter]) -> None:
        """Takes the notifications that have arrived, or starts to listen if that is possible and of use."""
        link = self.server.link
        if link and link.on_notification:
            link.on_notification = link.on_notification if link.is_open() else None
            return
        small = [one for one in waiters if one.is_small]
        if not (small and link and link.process and monotonic() >= self.listens_at and link.is_open()):
            return
        if not link.call("SELECT @schema@.start_listening()")[0]:
            self.listens_at = monotonic() + LISTEN_PAUSE
            return
        link.on_notification = self.on_notification
        for one in small:
            one.due = -math.inf

    def on_notification(self, key: str) -> None:
        """Any thread that uses the connection may get it, while it holds the server's lock."""
        if self.waiters:
            self.notified.add(key)
            self.bell.ring()

    def stop_listening(self) -> None:
        with self.server.lock:
            if link := self.listener:
                try:
                    if link.is_open():
                        link.call("SELECT @schema@.stop_listening()")
                except (Lost, Refused):
                    link.close()
                link.on_notification = None


def batches(waiters: list[Waiter]) -> list[list[Waiter]]:
    """A large wait has its own, so that its tasks are not notified."""
    groups: list[list[Waiter]] = [[one] for one in waiters if not one.is_small]
    room = 0
    for one in waiters:
        if one.is_small:
            if room < len(one.left) or not room:
                groups.append([])
                room = BATCH
            groups[-1].append(one)
            room -= len(one.left)
    return groups
