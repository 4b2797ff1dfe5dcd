"""While `COLLECTOR` is a `Batch`, `Broker.send` offers each message to `take`, and the result store its writes."""

from __future__ import annotations

import _thread
import os
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Any

from celery import signals
from kombu.exceptions import ChannelError, OperationalError

from ..broker import Broker, broker_at
from ..errors import Lost
from ..row import Outgoing
from . import worker
from .callers import TERMS, Members, Terms
from .writes import may_travel

#: A thread stores a group's rows after each pause, while the sender builds the next or its generator blocks.
PAUSE = 0.01
PAUSE_AFTER_FAILURE = 0.5
#: If that falls behind or fails, the sender itself stores them at so many rows, bytes or seconds.
MAX_ROWS = 200
MAX_BYTES = 1 << 20
MAX_AGE = 0.1


class Batch:
    def __init__(self, app: Any, members: Members | None) -> None:
        """Without `members`, it only takes the announcement of the workflow."""
        self.app, self.connection = app, app.pool.connection
        self.members = members
        #: The thread that sends the workflow, until its end. Others may have inherited its context.
        self.sender: int | None = _thread.get_ident()
        #: Whether the last message was a member, whose event may follow.
        self.follows_member = False
        self.broker = broker_at(self.connection.transport.address)
        self.default = self.terms = Terms(bool(app.conf.task_publish_retry), app.conf.task_publish_retry_policy)
        #: Whether it has a group, and so more than one task.
        self.has_group = False
        #: What is not stored yet. The sender appends without a lock, and `store` deletes from the front.
        self.rows: list[Outgoing] = []
        self.size, self.since = 0, 0.0
        #: The number of rows and the receipt of an attempt that may have arrived. The next one has to be the same.
        self.attempt: tuple[int, int | None] | None = None
        self.is_storing = self.goes_singly = self.has_messages = False
        #: Why the rows will never be stored.
        self.error: BaseException | None = None
        #: The exchanges that are known to exist. kombu declares a missing one again, but only within its own send.
        self.exchanges = {""}
        #: It is locked until the end, once the thread runs.
        self.watch: Any = None

    def is_own(self) -> bool:
        """A batch uses the broker's own connection, so nothing has to be postponed for it."""
        return False

    def is_sending(self) -> bool:
        return self.sender == _thread.get_ident() and not worker.is_ending()

    def has_part(self, workflow: Any) -> bool:
        """Whether Celery itself sends that workflow, on behalf of this one."""
        return self.is_sending() and self.members is not None and self.members.take_workflow(workflow)

    def has_message(self, facts: dict[str, Any]) -> bool:
        """Whether it is a member of this workflow, or the event of one."""
        if not self.members or not self.is_sending():
            return False
        is_event = self.follows_member and facts["routing_key"] == "task.sent" and "task_id" not in facts
        self.follows_member = self.members.take_task(facts.get("task_id"))
        return is_event or self.follows_member

    def take(self, broker: Broker, message: Outgoing) -> bool:
        """Returns whether it keeps the message. If not, it has stored the earlier ones, so that they stay in order."""
        if not self.has_message(message.facts):
            return self.make_way()
        terms, exchange = TERMS.get(), message.facts["exchange"]
        if terms is None or broker is not self.broker or exchange not in self.exchanges or not self.may_wait(terms):
            self.flush()
            self.exchanges.add(exchange)
            return False
        if "task_id" in message.facts:  # an event goes with its task
            if terms != self.terms and self.has_messages:
                self.flush()
            self.terms, self.has_messages = terms, True
        self.add(message)
        if len(self.rows) >= MAX_ROWS or self.size >= MAX_BYTES or monotonic() - self.since >= MAX_AGE:
            self.flush()
        elif self.has_group and not self.watch:
            self.start_watching()
        return True

    def may_wait(self, terms: Terms) -> bool:
        # These receivers may record that the task is sent, or look for it.
        if signals.after_task_publish.receivers or signals.task_sent.receivers:
            return False
        # Whoever turns kombu's retries off for a send has a loop of their own around it, as Celery has for callbacks.
        # Only kombu can switch to another URL.
        return terms.retries >= self.default.retries and not terms.has_timeout and len(self.connection.alt) < 2

    def take_writes(self, backend: Any, writes: Sequence[Outgoing]) -> bool:
        # Only Celery opens a chord. The app may save a group, and then read it.
        kinds = {write.facts["write"] for write in writes}
        is_own = "expect" in kinds or ("chord" in kinds and self.members is not None)
        if not is_own or not self.is_sending() or not may_travel(self.app, backend, writes):
            return self.make_way()
        for write in writes:
            self.add(write)
        # A chord needs its size before its last part ends, and its next task may go to another broker.
        if any("size" in write.facts for write in writes) and all("write" in row.facts for row in self.rows[:]):
            self.flush()
        return True

    def add(self, row: Outgoing) -> None:
        if self.error:
            raise self.error
        size = len(row.envelope) + len(row.body)
        if size >= MAX_BYTES:  # with others, it could exceed what the server takes
            self.flush()
        if not self.rows:
            self.size, self.since = 0, monotonic()
        self.size += size
        self.rows.append(row)

    def make_way(self) -> bool:
        """Stores the rows before a send that is not the workflow's. The workflow's caller gets their failure."""
        if self.sender is not None and self.broker.pid == os.getpid():
            with suppress(OperationalError):
                self.flush()
        return False

    def finish(self) -> None:
        """Stores the rest. A lost announcement is no error, since its caller would send all tasks again."""
        try:
            self.flush()
        except OperationalError:
            if any(row.facts.get("write") != "expect" for row in self.rows[:]):
                raise
            self.error = None
        finally:
            self.sender = None
            if self.watch:
                self.watch.release()
            if self.has_messages:
                worker.note_outcome(self.error)

    def flush(self) -> None:
        """Stores all rows, or raises the error of `apply_async`, from then on."""
        if self.error:
            raise self.error
        try:
            if self.rows:
                self.persist(self.store)
        except (Lost, ChannelError) as error:
            self.error = OperationalError(str(error))
            raise self.error from error
        except BaseException as error:
            self.error = error
            raise

    def persist(self, store: Callable[[], None]) -> None:
        """Has kombu apply its policy. That needs a connection, and the workflow may have returned its own."""
        try:
            return store()
        except Lost as error:
            if not self.terms.retries:
                raise
            failures = [error]

        def repeat() -> None:
            if failures:  # kombu counts the first attempt too
                raise failures.pop()
            store()

        with self.connection.clone() as connection:
            connection.ensure(connection, repeat, **self.terms.policy)()

    def store(self) -> None:
        with self.broker.server.turn():
            if self.is_storing or self.error:  # a signal's handler has interrupted it, or the sender has given up
                return
            try:
                self.is_storing, left, begun = True, len(self.rows), monotonic()
                while left:
                    left -= self.store_first(1 if self.goes_singly else left)
                self.since = begun
            finally:
                self.is_storing = False

    def store_first(self, count: int) -> int:
        """Returns how many rows it has stored. By the receipt, the server skips them if only its answer was lost."""
        # The receipts of tasks' ends are positive.
        count, receipt = self.attempt = self.attempt or (count, ~secrets.randbits(62) if self.has_group else None)
        try:
            self.broker.send_all(self.rows[:count], receipt=receipt)
        except ChannelError:
            if count == 1:
                raise
            self.goes_singly, count = True, 0  # it has stored none, and those before the bad one have to be sent
        del self.rows[:count]
        self.attempt = None
        return count

    def start_watching(self) -> None:
        watch = _thread.allocate_lock()
        watch.acquire()
        try:
            # A `Thread` would wait for its start, and fail at its end as a greenlet that has survived a fork.
            _thread.start_new_thread(self.store_meanwhile, (watch,))
            self.watch = watch
        except RuntimeError:  # the interpreter is ending, or has too many threads
            self.flush()

    def store_meanwhile(self, watch: Any) -> None:
        """The app's generator may wait for anything, even for the results of its earlier tasks."""
        pause = PAUSE
        while not watch.acquire(timeout=pause) and self.broker.pid == os.getpid():
            pause = PAUSE
            if self.rows:
                try:
                    self.store()
                except Exception:  # the sender meets it too when it goes on, unless it has passed by then
                    pause = PAUSE_AFTER_FAILURE
