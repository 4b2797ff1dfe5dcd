"""The buffers between the thread that polls PostgreSQL and the callbacks of a process's kombu consumers.

Connections read them without the lock of server calls, so that a slow call delays no delivery. Each change is atomic.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from itertools import count
from time import monotonic
from typing import Any

from .pace import Pace
from .topology import Queue
from .waiting import Bell

#: The most messages that wait for the callback of one consumer.
MAX_CLAIMED = 512
#: A consumer needs no NOTIFY after so many seconds without `drain_events`. With `rpc://`, idle clients have consumers.
LISTENS_FOR = 30.0
#: The pause between polls for replies to remote control. A client waits only a second, too short to set up LISTEN.
REPLY_PAUSE = 0.05

numbers = count(1)


class End(Enum):
    ACKNOWLEDGED = auto()
    REQUEUED = auto()
    #: Requeued without counting as a redelivery.
    FRESH = auto()


@dataclass(eq=False)
class Delivery:
    queue: str
    #: The id of its row. A transient message, such as an event, has none: the server deletes it on delivery.
    id: int | None
    is_redelivered: bool
    added_headers: str | None  # JSON with the headers that the server adds to those in the envelope
    envelope: bytes
    body: bytes
    tag: int = field(default_factory=lambda: next(numbers))
    end: End | None = None


class Window:
    """The prefetch count of a channel, and its unsettled deliveries by their tags."""

    def __init__(self) -> None:
        self.prefetch_count = 0
        self.unsettled: dict[int, Delivery] = {}


class Inbox:
    """The arrivals of one kombu connection. Its `bell` is a socket that wakes the connection's wait."""

    def __init__(self) -> None:
        #: The subscription of each delivery that has arrived.
        self.arrivals: deque[Subscription] = deque()
        #: Until when polls claim messages for it. `drain_events` extends this, so an idle connection claims nothing.
        self.wanted_until = -math.inf
        self.error: Exception | None = None
        self.own_bell: Bell | None = None

    @property
    def bell(self) -> Bell:
        """It is created at first use, because a connection that only sends needs no sockets for it."""
        if self.own_bell is None:
            self.own_bell = Bell()
            self.own_bell.ring()
        return self.own_bell

    def raise_error(self) -> None:
        """Raises the poller's last error only once, because the subscriptions go on when the server is back."""
        error, self.error = self.error, None
        if error:
            raise error

    def ring(self) -> None:
        if self.own_bell:
            self.own_bell.ring()


@dataclass(eq=False)
class Subscription:
    queue: str
    declaration: Queue | None
    no_ack: bool
    window: Window
    inbox: Inbox
    receive: Callable[[Delivery], Any]
    session: int = field(default_factory=lambda: next(numbers))  # its id on the server
    waiting: deque[Delivery] = field(default_factory=deque)

    def __post_init__(self) -> None:
        is_control = self.queue.endswith(".pidbox")
        self.pace = Pace()  # when its queue is polled next
        self.awaits_replies = is_control and ".reply." in self.queue
        self.gets_commands = is_control and not self.awaits_replies
        self.began = monotonic()

    @property
    def wants_notifications(self) -> bool:
        return not self.awaits_replies and monotonic() < max(self.began, self.inbox.wanted_until) + LISTENS_FOR

    @property
    def shares_window(self) -> bool:
        return not self.no_ack and self.window.prefetch_count > 0

    def room(self, now: float) -> int:
        """How many messages the next poll may claim for it."""
        if now > self.inbox.wanted_until:
            return 0
        if self.shares_window:
            return min(self.window.prefetch_count - len(self.window.unsettled), MAX_CLAIMED)
        return 0 if self.waiting else MAX_CLAIMED

    def add(self, delivery: Delivery) -> None:
        if not self.no_ack:
            self.window.unsettled[delivery.tag] = delivery
        self.waiting.append(delivery)
        self.inbox.arrivals.append(self)

    def take(self) -> Delivery | None:
        """The oldest delivery that no callback has seen."""
        try:
            return self.waiting.popleft()
        except IndexError:
            return None
