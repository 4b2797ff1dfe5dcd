"""The buffers between the thread that polls PostgreSQL and the callbacks of a process's kombu consumers.

Connections read it without the server's lock, so that a slow call delays no delivery. Each change is one operation.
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
#: A consumer that nobody has drained for so long stops listening. With `rpc://`, every client that has waited has one.
LISTENS_FOR = 30.0
#: A client waits only a second for replies to its command, which is too short to begin listening. So it polls.
REPLY_PAUSE = 0.05

numbers = count(1)


class End(Enum):
    ACKNOWLEDGED = auto()
    REQUEUED = auto()
    #: It returns as if it had not been delivered.
    FRESH = auto()


@dataclass(eq=False)
class Delivery:
    queue: str
    #: A transient message has none: its delivery has deleted it.
    id: int | None
    is_redelivered: bool
    added_headers: str | None
    envelope: bytes
    body: bytes
    tag: int = field(default_factory=lambda: next(numbers))
    end: End | None = None


class Window:
    """The prefetch count of a channel, and its deliveries without an end, by their tags."""

    def __init__(self) -> None:
        self.prefetch_count = 0
        self.unsettled: dict[int, Delivery] = {}


class Inbox:
    """The arrivals of one kombu connection. Its `bell` is a socket that wakes the connection's wait."""

    def __init__(self) -> None:
        #: The subscription of each delivery that has arrived.
        self.arrivals: deque[Subscription] = deque()
        #: A connection that nobody drains claims nothing, as on Redis.
        self.wanted_until = -math.inf
        self.error: Exception | None = None
        self.own_bell: Bell | None = None

    @property
    def bell(self) -> Bell:
        """A connection that only sends needs no descriptors."""
        if self.own_bell is None:
            self.own_bell = Bell()
            self.own_bell.ring()
        return self.own_bell

    def raise_error(self) -> None:
        """Each is raised once, because the subscriptions go on when the server is back."""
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
    session: int = field(default_factory=lambda: next(numbers))
    waiting: deque[Delivery] = field(default_factory=deque)

    def __post_init__(self) -> None:
        is_control = self.queue.endswith(".pidbox")
        self.pace = Pace()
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
