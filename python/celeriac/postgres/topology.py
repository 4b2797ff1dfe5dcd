"""Declares exchanges, queues and bindings, and remembers them for a consumer whose queue is deleted."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from time import monotonic, sleep
from typing import Any

from amqp.exceptions import NotFound, PreconditionFailed, ResourceLocked

from . import priorities
from .address import warn_once
from .server import Server

KINDS = ("direct", "topic", "fanout")
#: Each thread that waits for replies has a queue of its own, so a process forgets the oldest declarations.
REMEMBERED = 4096
#: Within this time, sweeps end the exclusive queues of a Rust worker that has died.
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
    """As on Redis, none is exclusive: that would keep a killed worker from starting again under its name."""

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
    def __init__(self, server: Server) -> None:
        self.server = server
        self.queues: dict[str, Queue] = {}
        #: The kind of each exchange, and whether it ends with its last binding.
        self.exchanges: dict[str, tuple[str, bool]] = {f"amq.{kind}": (kind, False) for kind in KINDS}

    def declare_exchange(self, name: str, kind: str, auto_delete: bool) -> None:
        if kind not in KINDS:
            raise PreconditionFailed(f"PostgreSQL has no exchanges of the type {kind}, such as {name}")
        if self.server.call("CALL @schema@.declare_exchange($1, $2, $3)", name, kind, auto_delete) != ("ok",):
            raise PreconditionFailed(f"exchange {name} has another type than {kind}")
        self.remember(self.exchanges, name, (kind, auto_delete))

    def declare_queue(self, queue: Queue, replaces: bool = False) -> None:
        """Only a consumer's declaration `replaces` the arguments of an existing queue."""
        sql = "CALL @schema@.declare_queue($1, $2, $3, NULL, $4, $5, $6, $7)"
        times = (queue.seconds("x-message-ttl"), queue.seconds("x-expires"))
        most = priorities.max_priority_of(queue.arguments.get("x-max-priority"), self.server.address.priority_order)
        values = (queue.name, queue.durable, queue.auto_delete, most, *times, replaces)
        if queue.durable and queue.name not in self.queues:
            self.compare_order(queue.name)
        deadline = monotonic() + EXCLUSIVE_WAIT
        while self.server.call(sql, *values) != ("ok",):
            if monotonic() > deadline:
                raise in_exclusive_use(queue.name)
            self.server.call("CALL @schema@.sweep_if_due()")
            sleep(0.5)
        if known := self.queues.get(queue.name):
            queue.bindings = known.bindings
        self.remember(self.queues, queue.name, queue)

    def compare_order(self, queue: str) -> None:
        if known := self.server.call("SELECT max_priority FROM @schema@.queue WHERE name = $1", queue):
            priorities.compare(queue, known[0], self.server.address.priority_order)

    def bind(self, queue: str, exchange: str, routing_key: str) -> None:
        """The queue or the exchange may have ended with its last user since it was declared."""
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
        if known := self.queues.get(queue):
            known.bindings.add((exchange, routing_key))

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
        total, deleted = 0, 10_000
        while deleted >= 10_000:
            deleted = self.server.call("CALL @schema@.purge($1)", queue)[0] or 0
            total += deleted
        return total

    def remember(self, declared: dict[str, Any], name: str, declaration: Any) -> None:
        with self.server.turn():
            declared.pop(name, None)
            declared[name] = declaration
            if len(declared) > REMEMBERED:
                del declared[next(iter(declared))]


class Load:
    """AMQP's answer to a declaration. Few callers read it, so a long queue is only counted for them."""

    def __init__(self, server: Server, queue: str) -> None:
        self.server, self.queue = server, queue

    @cached_property
    def counts(self) -> tuple[int, ...]:
        """It is empty if the queue does not exist."""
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
