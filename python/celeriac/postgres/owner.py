"""The subscriptions of a process and the messages that it has claimed in PostgreSQL. An *owner* is its lease on them.

One call of `poll` renews the lease, settles messages and claims new ones. After a failed poll, or when the lease has
lapsed, the server may disagree with this process. A new owner, the *heir*, then subscribes anew and ends its
*predecessors*. It keeps the stored messages (*rows*) in `held`, and the server returns the others to their queues.

All methods need the server's lock, except `end`, `due` and `wake`.
"""

from __future__ import annotations

import math
import secrets
from collections import deque
from time import monotonic
from typing import Any

from amqp.exceptions import NotFound

from .deliveries import REPLY_PAUSE, Delivery, End, Subscription, Window
from .errors import Lost
from .pace import Found
from .server import Server
from .topology import Topology, in_exclusive_use

#: After this many seconds without a poll, the lease lapses: others end its consumers and its temporary queues.
LAPSES_AFTER = 60.0
SHORTEST_LEASE = 7.5  # `lapses_after` follows the visibility timeout, but not below this
#: A longer empty poll shows a server in trouble, as behind an old snapshot. The next waits four times as long.
SLOW = 0.1
LONGEST_REST = 1.6

#: A queue, and the most messages to claim from it. `None` means as many as the previous request has left unused.
Request = tuple[str, "int | None"]


class Owner:
    def __init__(self, server: Server, topology: Topology) -> None:
        self.server, self.topology = server, topology
        self.lost_after = float(server.address.visibility_timeout)
        self.lapses_after = min(max(self.lost_after, SHORTEST_LEASE), LAPSES_AFTER)
        self.takes_turns = server.address.queue_order not in ("priority", "sorted")
        self.id: int | None = None
        self.predecessors: list[int] = []
        #: Whether the server's state is in doubt. It is also set during each call, so that an exception leaves it set.
        self.needs_heir = True
        #: Whether the server's subscriptions differ from ours, as after a queue's deletion. An heir then renews them.
        self.has_changed = False
        self.subscriptions: list[Subscription] = []
        self.held: dict[int, Delivery] = {}
        #: The deliveries whose ends the server has yet to confirm.
        self.ended: deque[Delivery] = deque()
        #: Whether this owner has asked to `LISTEN`, whether the server allows that, and whether the poller does it.
        self.wants_notifications = self.may_listen = self.listens = False
        self.polled_at = self.rests_until = -math.inf

    @property
    def is_idle(self) -> bool:
        return not (self.subscriptions or self.held)

    def is_outdated(self) -> bool:
        """Whether an heir is due. The server limits its listeners, and grants or ends that right only for an heir."""
        wishes = [one.wants_notifications for one in self.subscriptions]
        return self.needs_heir or (bool(wishes) and any(wishes) != self.wants_notifications)

    def subscribe(self, subscription: Subscription) -> None:
        try:
            self.subscriptions.append(subscription)
            if self.is_outdated() or not self.enter(subscription):
                self.succeed()
        except BaseException:
            self.subscriptions = [one for one in self.subscriptions if one is not subscription]
            self.needs_heir = True
            raise
        if subscription not in self.subscriptions:  # `enter` has removed it after a refusal
            subscription.inbox.raise_error()

    def unsubscribe(self, subscription: Subscription) -> None:
        """Ends a subscription on the server. The caller has removed it from `subscriptions`."""
        if self.needs_heir:
            self.has_changed = True
        else:
            self.needs_heir = True
            self.server.call("CALL @schema@.unsubscribe($1, $2, $3)", self.id, subscription.session, subscription.queue)
            self.needs_heir = False

    def end(self, delivery: Delivery, end: End) -> None:
        """Has the next poll settle a row."""
        delivery.end = end
        self.ended.append(delivery)

    def holds(self, delivery: Delivery) -> bool:
        """After a failover or a long silence, a later delivery may have the same id."""
        return delivery.id is not None and self.held.get(delivery.id) is delivery

    def wake(self, queue: str, quiet: float = 0) -> bool:
        """Makes a poll of the queue due, or of all for "". True if one is consumed.

        The server sends no further notification for `quiet` seconds, so another poll follows then.
        """
        woken = [one for one in list(self.subscriptions) if queue in ("", one.queue)]
        for subscription in woken:
            subscription.pace.wake(monotonic(), quiet)
        return bool(woken)

    def due(self) -> float:
        """When the next poll is due."""
        if self.ended or self.needs_heir:
            return -math.inf
        now = monotonic()
        dues = [one.pace.due for one in list(self.subscriptions) if one.room(now) > 0]
        return max(min([self.polled_at + self.lapses_after / 4, *dues]), self.rests_until)

    def poll(self, only: Window | None = None) -> None:
        """Settles what has ended, and claims messages for all subscriptions, or `only` for those of one channel."""
        asked = monotonic()
        takers, requests = self.wanted(asked, only)
        had_ends = bool(self.ended)
        answers = self.exchange(requests)
        room = 0
        for taker, (_, allowed), (deliveries, wait) in zip(takers, requests, answers):
            room = (room if allowed is None else allowed) - len(deliveries)  # what is left for the next queue
            if room <= 0:
                found = Found.ENOUGH
            elif deliveries:
                found = Found.TRANSIENT_MESSAGES if deliveries[-1].id is None else Found.ROWS
            else:
                found = Found.NOTHING
            taker.pace.polled(asked, found, REPLY_PAUSE if taker.awaits_replies else wait, self.listens)
            if deliveries and self.takes_turns and taker in self.subscriptions:
                self.subscriptions.remove(taker)
                self.subscriptions.append(taker)
            self.deliver(taker, deliveries)
        self.needs_heir = self.has_changed
        took = monotonic() - asked
        if took >= SLOW and not had_ends and not any(deliveries for deliveries, _ in answers):
            self.rests_until = asked + min(4 * took, LONGEST_REST)

    def get(self, queue: str) -> Delivery | None:
        """One message for `basic_get`. One that waits for a consumer here comes first, or `ready()` might miss it."""
        for subscription in self.subscriptions:
            if subscription.queue == queue and (delivery := subscription.take()):
                subscription.window.unsettled.pop(delivery.tag, None)
                return delivery
        ((deliveries, _),) = self.exchange([(queue, 1)])
        self.hold(deliveries)
        self.needs_heir = self.has_changed
        return deliveries[0] if deliveries else None

    def leave(self, deadline: float = math.inf) -> None:
        """Requeues all that is not acknowledged, and ends the lease."""
        self.retire()
        self.release(kept=[], deadline=deadline)
        self.held.clear()
        self.ended.clear()

    def wanted(self, now: float, only: Window | None) -> tuple[list[Subscription], list[Request]]:
        """The subscriptions that are nearly due and have room, and a request for each, in `queue_order_strategy`.

        Those that share a channel's prefetch count (`Window`) are adjacent, and only the first of them names the room.
        """
        takers = [one for one in self.subscriptions if only in (None, one.window) and one.pace.goes_along(now)]
        is_sorted = self.server.address.queue_order == "sorted"
        takers.sort(key=lambda one: (id(one.window), one.shares_window, one.queue if is_sorted else ""))
        rooms = {one: room for one in takers if (room := one.room(now)) > 0}
        requests: list[Request] = []
        window = None
        for taker, room in rooms.items():
            follows = taker.shares_window and taker.window is window
            requests.append((taker.queue, None if follows else room))
            window = taker.window if taker.shares_window else None
        return list(rooms), requests

    def exchange(self, requests: list[Request]) -> list[tuple[list[Delivery], float | None]]:
        """Calls the server's `poll`. Returns each request's deliveries, and the seconds until more are expected.

        It leaves `needs_heir` set. The caller resets that when it has recorded the deliveries.
        """
        if self.is_outdated():
            self.succeed()
        ended = list(self.ended)
        ends: dict[Any, Any] = {delivery.id: delivery.end for delivery in ended if self.holds(delivery)}
        acknowledged = [row for row, end in ends.items() if end is End.ACKNOWLEDGED]
        # "{}" requeues a row as undelivered, with no added headers. `None` marks it as redelivered.
        returned = {row: "{}" if end is End.FRESH else None for row, end in ends.items() if end is not End.ACKNOWLEDGED}
        settled = (acknowledged, list(returned), list(returned.values()))
        wanted = ([queue for queue, _ in requests], [room for _, room in requests])
        self.needs_heir, self.polled_at = True, monotonic()
        answer = self.server.call("CALL @schema@.poll($1, $2, $3, $4, $5, $6)", self.id, *settled, *wanted)
        is_alive, counts, waits, *columns, consumed = answer[:9]  # five columns: `Delivery`'s, from `id` to `body`
        if not is_alive:
            raise Lost("The lease of this process has ended")
        for row in ends:
            del self.held[row]
        for _ in ended:
            self.ended.popleft()
        if consumed is not None:  # a poll that renews the lease lists the queues that are still subscribed
            self.has_changed |= any(one.queue not in consumed for one in self.subscriptions)
        rows = zip(*(column or () for column in columns))
        return [
            ([Delivery(queue, *next(rows)) for _ in range(count)], wait)
            for (queue, _), count, wait in zip(requests, counts or (), waits or ())
        ]

    def deliver(self, taker: Subscription, deliveries: list[Delivery]) -> None:
        self.hold(deliveries)
        for delivery in deliveries:
            if taker in self.subscriptions:
                taker.add(delivery)
            else:
                self.end(delivery, End.FRESH)
        if deliveries:
            taker.inbox.ring()

    def hold(self, deliveries: list[Delivery]) -> None:
        self.held.update((delivery.id, delivery) for delivery in deliveries if delivery.id is not None)

    def succeed(self) -> None:
        """Registers an heir. It subscribes before its predecessor ends, or a queue with `auto_delete` would go."""
        is_direct = self.server.open()  # LISTEN does not work through a pooler
        self.retire()
        self.id = secrets.randbits(63)
        self.wants_notifications = any(one.wants_notifications for one in self.subscriptions)
        terms = (self.lapses_after, self.lost_after, is_direct and self.wants_notifications)
        # The two NULLs are `_place` and `_process`, by which others could check whether this process lives.
        (self.may_listen,) = self.server.call("CALL @schema@.register($1, $2, $3, $4, NULL, NULL)", self.id, *terms)
        self.polled_at = monotonic()
        if not all(self.enter(subscription) for subscription in list(self.subscriptions)):
            raise Lost("The lease of this process has ended")
        self.release(kept=list(self.held))
        self.needs_heir = self.has_changed = False

    def retire(self) -> None:
        self.needs_heir, self.may_listen = True, False
        if self.id is not None:
            self.predecessors.append(self.id)
            self.id = None

    def release(self, kept: list[int], deadline: float = math.inf) -> None:
        """Ends the predecessors. Their `kept` rows go to the heir, and other unacknowledged ones are requeued."""
        acknowledged = [row for row, delivery in self.held.items() if delivery.end is End.ACKNOWLEDGED]
        while self.predecessors:
            rows = (self.predecessors[0], self.id, acknowledged, kept)
            self.server.call("CALL @schema@.release($1, $2, $3, $4)", *rows, deadline=deadline)
            del self.predecessors[0]

    def enter(self, subscription: Subscription) -> bool:
        """Tells the server of a subscription, and returns whether the owner is alive. A refusal ends only this one."""
        # `false` is the parameter `_exclusive`.
        call = ("CALL @schema@.subscribe($1, $2, $3, false)", self.id, subscription.session, subscription.queue)
        (outcome,) = self.server.call(*call)
        if outcome == "no queue" and subscription.declaration:
            self.topology.restore(subscription.declaration)
            (outcome,) = self.server.call(*call)
        if outcome in ("no queue", "exclusive"):
            queue, inbox = subscription.queue, subscription.inbox
            self.subscriptions.remove(subscription)
            inbox.error = in_exclusive_use(queue) if outcome == "exclusive" else NotFound(f"no queue {queue}")
            inbox.ring()
        return bool(outcome != "lapsed")
