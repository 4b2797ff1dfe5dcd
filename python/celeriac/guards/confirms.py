"""Has RabbitMQ confirm what tasks send, without a round trip for each message.

A task's *end* is what it stores and sends after its function returns; its `Ending` keeps failed writes (`ending.py`).
A message without a confirm is kept there and sent again. `is_writing` is true within the end, and `is_repeated` during
such a later attempt. A task waits for all its confirms at once:

| the message | its task waits |
|---|---|
| is large, or its connection is not the pool's | at once |
| is the task's own, or follows a pause | before its result is stored |
| belongs to the task's end, on a connection that has just confirmed another | after its result is stored |
| the same for an early task in a child of the pool | not at all; the child reads the confirm between later tasks |
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

import amqp
from amqp.exceptions import MessageNacked, RecoverableConnectionError
from celery import current_app
from celery._state import _task_stack

from ..compat import policy
from ..messenger import sends, writes
from .ending import Ending

#: A message of so many bytes is confirmed at once. If RabbitMQ finds it too large, its own sender gets the error.
LARGE = 64 << 10
#: The most messages of a channel that await their confirms.
MAX_PENDING = 1000
#: After so many seconds of silence, the connection counts as lost.
SILENCE = 30.0
#: For so many seconds a task waits for a connection that another thread has.
BUSY = 1.0
#: For so many seconds a confirm shows that its connection works.
TRUST = 0.25

#: Whether this process calls `catch_up` between its tasks, and the channel whose confirms no task waits for.
may_trail = False
trailing: Confirms | None = None


def catch_up(is_idle: Callable[[], bool]) -> None:
    """Waits for the confirms of earlier tasks if they are overdue, or if the process has nothing else to do."""
    global trailing
    if (channel := trailing) and (not channel.is_trusted() or is_idle()):
        trailing = None
        channel.wait_for(None)


def of(end: Ending | None, producer: Any, arguments: tuple[Any, ...]) -> Confirms | None:
    """The `Confirms` of a producer. `None` for another broker, or if the app manages confirms or the connection."""
    channel, app = producer.channel, end.app if end else current_app
    if not isinstance(channel, amqp.Channel) or not policy.of(app).holds_results:  # `celeriac_hold_results`
        return None
    connection = channel.connection and channel.connection.client
    chosen = connection and connection.transport_options.get("confirm_publish")  # `None` unless the app sets it
    # `arguments[0]` is the body. A large one is confirmed even if the app has turned confirms off.
    if not connection or chosen or (chosen is not None and len(arguments[0]) < LARGE):
        return None
    if not (connection in app.pool._dirty or (end and end.is_writing)):  # `_dirty` has the lent connections
        return None
    confirms: Confirms = vars(channel).get("celeriac_confirms") or Confirms(channel, app.pool)
    return confirms


class Confirms:
    """The messages of one channel. Only the thread that has its connection reads from it."""

    def __init__(self, channel: Any, pool: Any) -> None:
        self.channel, self.connection, self.pool, self.pid = channel, channel.connection.client, pool, os.getpid()
        #: The unconfirmed messages by tag: the `Ending` (`None` if the sender waits), and `_publish`'s arguments.
        self.pending: dict[int, tuple[Ending | None, tuple[Any, ...]]] = {}
        #: The tag of the last message. It is `None` until the channel is in confirm mode.
        self.tag: int | None = None
        self.is_blocked = False  # RabbitMQ blocks publishers during a memory or disk alarm
        self.last_send = self.last_confirm = 0.0
        publish, collect = channel.basic_publish, channel.collect

        def count(*args: Any, **kwargs: Any) -> Any:
            answer = publish(*args, **kwargs)
            self.tag = None if self.tag is None else self.tag + 1
            return answer

        def close() -> None:
            if not (channel.is_closing or (channel.connection and channel.connection.is_closing)):
                self.lose_all()
            self.pending.clear()
            collect()

        channel.celeriac_confirms, channel.basic_publish, channel.collect = self, count, close
        channel.on_open = lambda _: self.lose_all()  # py-amqp opens a channel again that RabbitMQ has closed
        channel.events["basic_ack"].add(self.take)
        channel.events["basic_nack"].add(self.on_nack)
        channel.connection.on_blocked = lambda _: setattr(self, "is_blocked", True)
        channel.connection.on_unblocked = lambda: setattr(self, "is_blocked", False)

    def send(self, end: Ending | None, publish: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        self.prepare(end)
        answer = publish(*arguments)
        tag, was_trusted, self.last_send = self.tag or 0, self.is_trusted(), time.monotonic()
        if end is None or end.is_repeated or len(arguments[0]) >= LARGE or self.connection not in self.pool._dirty:
            self.pending[tag] = None, arguments
            self.read_while(lambda: tag in self.pending, end)
            is_confirmed = self.pending.pop(tag, None) is None  # otherwise an alarm has ended the wait
            if is_confirmed:
                return answer
        if end and len(self.pending) < MAX_PENDING:
            self.pending[tag] = end, arguments
            self.schedule_wait(end, is_routine=was_trusted and end.is_writing)
        else:
            sends.note(is_confirmed=False)  # a redelivery then runs the task again
        return answer

    def prepare(self, end: Ending | None) -> None:
        """Readies the channel. During an alarm it refuses the messages of an end, so the messenger keeps them."""
        if self.is_blocked and end and end.is_writing:
            with suppress(socket.timeout):
                self.channel.connection.drain_events(timeout=0)
            if self.is_blocked:
                raise Blocked("RabbitMQ has an alarm")
        self.read_while(lambda: len(self.pending) >= MAX_PENDING, end)
        if self.tag is None:
            self.channel.confirm_select(nowait=True)
            self.tag = 0

    def schedule_wait(self, end: Ending, is_routine: bool) -> None:
        """Chooses among the last three rows of the module's table. `is_routine` stands for the last two."""
        global trailing
        if is_routine and may_trail and trailing in (None, self) and not getattr(_task_stack.top, "acks_late", True):
            trailing = self
        else:
            end.channels = end.channels if self in end.channels else (*end.channels, self)
            end.confirms_first |= not is_routine  # the task then waits before its result is stored

    def is_trusted(self) -> bool:
        return time.monotonic() < min(self.last_send, self.last_confirm) + TRUST

    def wait_for(self, end: Ending | None) -> None:
        """Waits for the confirms of a task, or of all with `None`. If the connection breaks, the rest is resent."""

        def is_due() -> bool:
            return any(end in (owner, None) for owner, _ in list(self.pending.values()))

        deadline = time.monotonic() + BUSY
        while is_due() and not self.is_blocked and time.monotonic() < deadline:
            with ExitStack() as borrowed:
                if self.borrow(borrowed):
                    try:
                        self.read_while(is_due, end)
                    except Exception as error:
                        self.lose_all(error)
                        self.connection.collect()  # kombu drops the socket without a handshake
                    continue
            time.sleep(0.001)
        if is_due():
            sends.note(is_confirmed=False)

    def borrow(self, borrowed: ExitStack) -> bool:
        """Takes connections from the pool until it gets this channel's. Returns false while another thread has that."""
        with suppress(self.pool.LimitExceeded):
            while self.connection not in self.pool._dirty:
                if borrowed.enter_context(self.pool.acquire(block=False)) is self.connection:
                    return True
        return False

    def read_while(self, is_due: Callable[[], bool], end: Ending | None) -> None:
        """Reads confirms. Only a repeated write (`main/writer.py`) waits out an alarm: running tasks can end that."""
        while is_due() and (not self.is_blocked or (end and end.is_repeated)):
            self.channel.connection.drain_events(timeout=None if self.is_blocked else SILENCE)

    def take(self, tag: int, is_multiple: bool) -> list[tuple[Ending | None, tuple[Any, ...]]]:
        self.last_confirm = time.monotonic()
        tags = [one for one in self.pending if one <= tag] if is_multiple else [tag]
        return [self.pending.pop(one) for one in tags if one in self.pending]

    def on_nack(self, tag: int, is_multiple: bool) -> None:
        messages = self.take(tag, is_multiple)
        keep(messages, MessageNacked())
        if any(end is None for end, _ in messages):
            raise MessageNacked

    def lose_all(self, error: Exception | None = None) -> None:
        messages, self.pending, self.tag = list(self.pending.values()), {}, None
        if self.pid == os.getpid():  # a process that a task has forked closes its copy
            keep(messages, error or RecoverableConnectionError("RabbitMQ has not confirmed a message"))


class Blocked(RecoverableConnectionError):
    """The connection stays open, because RabbitMQ reads its earlier messages after the alarm."""


def keep(messages: list[tuple[Ending | None, tuple[Any, ...]]], error: Exception) -> None:
    for end, arguments in messages:
        if end:
            end.add(writes.message(arguments), error)
