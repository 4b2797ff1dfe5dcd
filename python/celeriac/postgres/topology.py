"""Declares exchanges, queues and bindings in PostgreSQL. It remembers them, to restore a consumer's deleted queue."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, partial
from time import monotonic, sleep
from typing import Any

from amqp.exceptions import NotFound, PreconditionFailed, ResourceLocked

from .address import warn_once
from .chores import Chores
from .server import Server

KINDS = ("direct", "topic", "fanout")
#: Each thread that waits for replies has a queue of its own, so a process forgets the oldest declarations.
REMEMBERED = 4096
#: How long a declaration waits for the server's cleanup (`sweep_if_due`) to end a dead Rust worker's exclusive queue.
EXCLUSIVE_WAIT = 12.0
#: The arguments of a queue that have no effect.
MISSING_FEATURES = {
    "x-dead-letter-exchange": "dead-letter exchanges",
    "x-max-length": "maximum length of queues",
    "x-max-length-bytes": "maximum length of queues",
    "x-single-active-consumer": "single active consumer",
}


@dataclass
class Queue:
    """A queue's declaration. None is exclusive, as on Redis, or a killed worker could not restart under its name."""

    name: str
    durable: bool
    auto_delete: bool
    arguments: Mapping[str, Any]
    #: Exchanges and routing keys.
    bindings: set[tuple[str, str]] = field(default_factory=set)

    def seconds(self, argument: str) -> float | None:
        millis = self.arguments.get(argument)
        return None if millis is None else float(millis) / 1000

    def warn_of_ignored(self) -> None:
        features = [feature for name, feature in MISSING_FEATURES.items() if self.arguments.get(name) is not None]
        if self.arguments.get("x-queue-type", "classic") != "classic":
            features.append(f"{self.arguments['x-queue-type']} queues")
        if self.seconds("x-message-ttl") is not None and (self.durable or not self.auto_delete):
            features.append("time to live for tasks")
        for feature in features:
            warn_once(f"PostgreSQL has no {feature}: the queue {self.name} goes without")


class Topology:
    """A sender in a transaction passes `later`, since it must not wait for the broker's own connection.

    Its declaration then waits in `chores`. Until that is made, its messages carry what routing needs (`facts_of`).
    """

    def __init__(self, server: Server, chores: Chores) -> None:
        self.server, self.chores = server, chores
        self.queues: dict[str, Queue] = {}
        #: The kind of each exchange, and whether it ends with its last binding.
        self.exchanges: dict[str, tuple[str, bool]] = {f"amq.{kind}": (kind, False) for kind in KINDS}

    def declare_exchange(self, name: str, kind: str, auto_delete: bool, later: bool = False) -> None:
        if kind not in KINDS:
            raise PreconditionFailed(f"PostgreSQL has no exchanges of the type {kind}, such as {name}")
        if later:
            self.chores.add(("exchange", name), partial(self.declare_exchange, name, kind, auto_delete))
        elif self.server.call("CALL @schema@.declare_exchange($1, $2, $3)", name, kind, auto_delete) != ("ok",):
            raise PreconditionFailed(f"exchange {name} has another type than {kind}")
        self.remember(self.exchanges, name, (kind, auto_delete))

    def declare_queue(self, queue: Queue, replaces: bool = False, later: bool = False) -> None:
        """Only a consumer's declaration `replaces` the arguments of an existing queue."""
        known = self.queues.get(queue.name)
        store = partial(self.store_queue, queue, replaces, compares=queue.durable and not known)
        if later:
            self.chores.add(("queue", queue.name), store)
        else:
            store()
        if known:
            queue.bindings = known.bindings
        self.remember(self.queues, queue.name, queue)

    def store_queue(self, queue: Queue, replaces: bool, compares: bool) -> None:
        """With `compares`, it first warns if the existing queue has another `priority_order` than this process."""
        order = self.server.address.priority_order
        if compares and (conflict := self.server.call("SELECT @schema@.order_conflict($1, $2)", queue.name, order)[0]):
            warn_once(conflict)
        # The arguments: name, durable, auto_delete, exclusive owner, highest priority, TTL, expiry, replaces.
        sql = "CALL @schema@.declare_queue($1, $2, $3, NULL, @schema@.max_priority_of($4, $5), $6, $7, $8)"
        times = (queue.seconds("x-message-ttl"), queue.seconds("x-expires"))
        values = (queue.name, queue.durable, queue.auto_delete, queue.arguments.get("x-max-priority"), order, *times)
        deadline = monotonic() + EXCLUSIVE_WAIT
        while self.server.call(sql, *values, replaces) != ("ok",):  # another connection has it exclusively
            if monotonic() > deadline:
                raise in_exclusive_use(queue.name)
            self.server.call("CALL @schema@.sweep_if_due()")
            sleep(0.5)

    def bind(self, queue: str, exchange: str, routing_key: str, later: bool = False) -> None:
        store = partial(self.store_binding, queue, exchange, routing_key)
        if later:
            self.chores.add(("binding", queue, exchange, routing_key), store)
        else:
            store()
        if known := self.queues.get(queue):
            known.bindings.add((exchange, routing_key))

    def facts_of(self, exchange: str, has_snapshot: bool) -> dict[str, Any]:
        """The exchange's type and bindings, for a message in a transaction that may not see them in the database.

        It cannot see postponed declarations. With `has_snapshot` (repeatable read or serializable) it may miss any.
        """

        def may_lack(*key: str) -> bool:
            return has_snapshot or key in self.chores.waiting

        if not (known := self.exchanges.get(exchange)):
            return {}
        queues = [queue for queue in list(self.queues.values()) if not queue.auto_delete]
        pairs = [(queue.name, key) for queue in queues for bound, key in list(queue.bindings) if bound == exchange]
        bindings = [(queue, key) for queue, key in pairs if may_lack("binding", queue, exchange, key)]
        return {"kind": known[0], "bindings": bindings} if bindings or may_lack("exchange", exchange) else {}

    def store_binding(self, queue: str, exchange: str, routing_key: str) -> None:
        """Binds, and declares the queue or the exchange again if `auto_delete` has removed it meanwhile."""
        arguments = ("CALL @schema@.bind($1, $2, $3)", queue, exchange, routing_key)
        for _ in range(3):
            (outcome,) = self.server.call(*arguments)
            if outcome == "no queue" and queue in self.queues:
                self.declare_queue(self.queues[queue])
            elif outcome == "no exchange" and exchange in self.exchanges:
                self.declare_exchange(exchange, *self.exchanges[exchange])
            else:
                break
        if outcome != "ok":
            raise NotFound(f"{outcome} {queue if outcome == 'no queue' else exchange}")

    def unbind(self, queue: str, exchange: str, routing_key: str) -> None:
        self.server.call("CALL @schema@.unbind($1, $2, $3)", queue, exchange, routing_key)
        if known := self.queues.get(queue):
            known.bindings.discard((exchange, routing_key))

    def restore(self, queue: Queue) -> None:
        """Declares a consumer's queue with its bindings."""
        self.declare_queue(queue, replaces=True)
        for exchange, routing_key in list(queue.bindings):
            self.bind(queue.name, exchange, routing_key)

    def delete(self, queue: str) -> None:
        self.purge(queue)
        self.server.call("CALL @schema@.delete_queue($1)", queue)
        self.queues.pop(queue, None)

    def purge(self, queue: str) -> int:
        total, deleted = 0, 10_000  # one call deletes at most 10,000 messages
        while deleted >= 10_000:
            deleted = self.server.call("CALL @schema@.purge($1)", queue)[0] or 0
            total += deleted
        return total

    def remember(self, declared: dict[str, Any], name: str, declaration: Any) -> None:
        """Keeps the latest `REMEMBERED` declarations. It takes no lock: a sender in a transaction must not wait."""
        declared[name] = declaration
        if len(declared) > REMEMBERED:
            with suppress(KeyError, RuntimeError):  # another thread has changed them
                del declared[next(iter(declared))]


class Load:
    """The tuple that `queue_declare` returns: name, messages, consumers. It counts only when a number is read."""

    def __init__(self, server: Server, queue: str) -> None:
        self.server, self.queue = server, queue

    @cached_property
    def counts(self) -> tuple[int, ...]:
        """The numbers of messages, up to a million, and of consumers. It is empty if the queue does not exist."""
        return self.server.call("SELECT * FROM @schema@.queue_load($1, 1000000)", self.queue)

    @property
    def message_count(self) -> int:
        return self.counts[0] if self.counts else 0

    @property
    def consumer_count(self) -> int:
        return self.counts[1] if self.counts else 0

    def __iter__(self) -> Iterator[Any]:
        return iter((self.queue, self.message_count, self.consumer_count))

    def __getitem__(self, index: Any) -> Any:
        return self.queue if index == 0 else tuple(self)[index]

    def __repr__(self) -> str:
        return repr(tuple(self))


def in_exclusive_use(queue: str) -> Any:
    return ResourceLocked(f"queue {queue} is in exclusive use by another connection")
