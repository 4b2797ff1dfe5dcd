"""What all kombu connections of a process share for one PostgreSQL broker. A forked process creates its own."""

from __future__ import annotations

import atexit
import math
import os
from collections.abc import Sequence
from contextlib import suppress
from contextvars import ContextVar
from logging import getLogger
from time import monotonic
from typing import Any

from amqp.exceptions import NotFound

from .address import HIGHEST_FIRST, Address
from .chores import Chores
from .commits import Commits
from .deliveries import Delivery, End
from .errors import Lost, Refused
from .owner import Owner
from .poller import Poller
from .primary import seen
from .row import Outgoing, batch
from .server import Server
from .topology import REMEMBERED, Topology

logger = getLogger(__package__)

NO_PRIORITIES = (
    "The priority of a task has no effect, because its queue %s has no max_priority; task_queue_max_priority sets one."
)
#: How long an ending process tries to return its messages.
EXIT_TIMEOUT = 5.0

#: What stores this context's messages later, such as a `transactions.call.Call` or a `batches.batch.Batch`. It is
#: offered each by `take(broker, message)`, and the result store's writes by `take_writes(backend, writes)`.
COLLECTOR: ContextVar[Any] = ContextVar("collector", default=None)

brokers: dict[tuple[Any, ...], Broker] = {}


def is_collecting() -> bool:
    """Whether this context sends in the app's transaction. It must then not wait for the broker's own connection."""
    return (call := COLLECTOR.get()) is not None and bool(call.is_own())  # false in a receiver or an eager task


def broker_at(address: Address) -> Broker:
    options = (address.schema, address.visibility_timeout, address.priority_order, address.queue_order)
    key = (os.getpid(), address.url(mask=None), *options)
    return brokers.get(key) or brokers.setdefault(key, Broker(address))


class Broker:
    def __init__(self, address: Address) -> None:
        self.pid = os.getpid()
        self.server = Server(address)
        self.chores = Chores(self.server)  # the server calls that senders in the app's transactions postpone
        self.topology = Topology(self.server, self.chores)
        self.owner = Owner(self.server, self.topology)  # the subscriptions, the claimed messages and their lease
        self.poller = Poller(self.owner)  # polls the server for the owner; `hurry` wakes its thread
        self.commits = Commits(self.server, self.chores, self.send)  # wakes workers after the app's commits
        #: The server's start time and the database's name, to check that the app's transaction is in this database.
        self.identity: tuple[Any, ...] = ()
        #: The queues that `check_priorities` has checked.
        self.prioritized: set[str] = set()

    def send(self, message: Outgoing, timeout: float | None = None) -> int:
        """Returns the number of queues that have the message on disk."""
        if (call := COLLECTOR.get()) and call.take(self, message):  # the collector stores it
            return 0
        return self.send_all([message], monotonic() + timeout if timeout else math.inf)

    def send_all(self, rows: Sequence[Outgoing], deadline: float = math.inf, receipt: int | None = None) -> int:
        """Stores messages and writes in one commit, and returns the number of copies. A `receipt` does so only once."""
        self.catch_up()
        parameters = batch(rows if receipt is None else [rows[0].but(once=receipt), *rows[1:]])
        copies, reached = self.server.call("CALL @schema@.send_all($1, $2)", *parameters, deadline=deadline)
        if -1 in copies:  # the exchange does not exist
            raise NotFound(f"no exchange {rows[copies.index(-1)].facts['exchange']}")
        prioritized = [one.facts for one in rows if one.facts.get("priority") and "task_id" in one.facts]
        for queue in reached:  # consumers in this process poll at once; an empty name stands for all queues
            if self.owner.wake(queue):
                self.poller.hurry()
            if queue and any(facts["exchange"] or facts["routing_key"] == queue for facts in prioritized):
                self.check_priorities(queue, deadline)
        return int(sum(copies))

    def catch_up(self) -> None:
        """Makes the declarations that callers in transactions have left for later. kombu counts them as made."""
        if self.chores.waiting:
            self.chores.run()

    def check_priorities(self, queue: str, deadline: float = math.inf) -> None:
        """Warns once if a queue has no `max_priority`. Its workers declare that, so only the server knows."""
        needs_maximum = self.server.address.priority_order == HIGHEST_FIRST
        if needs_maximum and queue not in self.prioritized and len(self.prioritized) < REMEMBERED:
            self.prioritized.add(queue)
            # The task is stored, and an error would have it sent again.
            with suppress(Lost, Refused):
                if not self.server.call("SELECT @schema@.has_priorities($1)", queue, deadline=deadline)[0]:
                    logger.warning(NO_PRIORITIES, queue)

    def end(self, deliveries: list[Delivery], end: End) -> None:
        """Settles deliveries at the next poll. One without an id was deleted on delivery, so a requeue resends it."""
        for delivery in deliveries:
            if delivery.id is not None:
                self.owner.end(delivery, end)
        gone = set()  # the queues that no longer exist
        for delivery in deliveries:
            is_due = delivery.id is None and end is not End.ACKNOWLEDGED and delivery.queue not in gone
            address = {"exchange": "", "routing_key": delivery.queue}
            if is_due and not self.send(Outgoing(address, delivery.envelope, delivery.body)):
                gone.add(delivery.queue)

    def detach(self, user: Any) -> None:
        """A kombu connection has closed. The last one ends the lease and the connection to the server."""
        self.server.users.discard(user)
        # `needs_heir` means that the owner must register under a new id before its next poll. It then has no lease, or
        # a call has failed, and the lease stays for a client that reconnects. `turn` holds the server's lock.
        if not self.server.users and self.owner.is_idle and not self.owner.needs_heir:
            with suppress(Lost, Refused), self.poller.turn():
                if self.owner.is_idle:
                    self.owner.leave()
        self.server.close_if_unused()


def retire(database: str) -> None:
    """Ends all connections to a test database. Its tasks must not reach the next run, which may keep the database."""
    for key, broker in list(brokers.items()):
        server = broker.server
        if broker.pid != os.getpid() or server.address.given.get("dbname") != database:
            continue
        del brokers[key]
        seen.discard(server.address.place)  # a schema that was seen is never installed again, so it is forgotten
        for connection in list(server.users):
            with suppress(Lost, Refused):
                connection.close()
        with server.lock:
            with suppress(Lost, Refused):
                broker.owner.leave()
                server.call("DELETE FROM @schema@.message")
            server.is_retired = True  # the server connects no more
            broker.poller.hurry()
            if server.link:
                server.link.close()


@atexit.register
def leave_all() -> None:
    """At exit, wakes workers for tasks that have just been committed, and requeues what this process still holds."""
    for broker in list(brokers.values()):
        if broker.pid == os.getpid() and broker.commits.is_running.locked():  # its thread still awaits commits
            broker.commits.look()  # does one last round of that thread's work
        # `predecessors` are this process's earlier owner ids, under which the server may still hold messages.
        if broker.pid == os.getpid() and (broker.owner.id is not None or broker.owner.predecessors):
            deadline = monotonic() + EXIT_TIMEOUT
            with suppress(Lost, Refused), broker.server.turn(deadline):
                broker.owner.subscriptions.clear()
                broker.owner.leave(deadline)
