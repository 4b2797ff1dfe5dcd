"""kombu's channel for PostgreSQL, with the methods of AMQP's. The server routes, so this is no virtual transport.

All channels of a process share a `Broker`. Its `owner` holds the subscriptions and the claimed messages, and its
`poller` is the thread that fetches and settles them. While `is_collecting`, a task is being sent in the app's own
transaction, and declarations are postponed.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any
from uuid import uuid4

from amqp.exceptions import NotFound
from kombu.message import Message
from kombu.transport import base

from . import row
from .broker import Broker, broker_at, is_collecting
from .deliveries import Delivery, End, Subscription, Window, numbers
from .errors import Lost, Refused
from .poller import twice
from .revocation import REVOKED_HEADER
from .topology import Load, Queue


class Channel(base.StdChannel):
    Message = Message

    def __init__(self, connection: Any) -> None:
        self.connection, self.address = connection, connection.address
        self.channel_id = next(numbers)
        self.closed = False
        self.begin()

    def begin(self) -> None:
        self.own_broker = broker_at(self.address)
        self.window = Window()  # the prefetch count, and the unsettled deliveries
        self.subscriptions: dict[str, Subscription] = {}

    @property
    def broker(self) -> Broker:
        """A child process sends on a connection of its own, and leaves its parent's deliveries alone."""
        if self.own_broker.pid != os.getpid():
            self.begin()
        return self.own_broker

    def exchange_declare(
        self, exchange: str, type: str = "direct", auto_delete: bool = False, passive: bool = False, **_: Any
    ) -> None:
        if not passive:
            self.broker.topology.declare_exchange(exchange, type or "direct", bool(auto_delete), is_collecting())
        elif not self.broker.server.call("SELECT @schema@.has_exchange($1)", exchange)[0]:
            raise NotFound(f"no exchange {exchange}")

    def exchange_delete(self, *_: Any, **__: Any) -> None:
        raise NotImplementedError("On PostgreSQL an exchange ends only by auto_delete")

    def exchange_bind(self, *_: Any, **__: Any) -> None:
        raise NotImplementedError("On PostgreSQL only queues are bound to exchanges")

    exchange_unbind = exchange_bind

    def prepare_queue_arguments(self, arguments: Mapping[str, Any], **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(
        self,
        queue: str = "",
        passive: bool = False,
        durable: bool = True,
        exclusive: bool = False,
        auto_delete: bool = False,
        nowait: bool = False,
        arguments: Mapping[str, Any] | None = None,
    ) -> Load:
        load = Load(self.broker.server, queue or f"amq.gen-{uuid4()}")
        if not passive:
            declaration = Queue(load.queue, bool(durable), bool(auto_delete or exclusive), arguments or {})
            self.broker.topology.declare_queue(declaration, later=is_collecting())
        elif not load.counts:  # they are empty if the queue does not exist
            raise NotFound(f"no queue {queue}")
        return load

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        self.broker.topology.bind(queue, exchange or "amq.direct", routing_key or "", is_collecting())

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **_: Any) -> None:
        self.broker.topology.unbind(queue, exchange or "amq.direct", routing_key or "")

    def queue_purge(self, queue: str, **_: Any) -> int:
        return self.broker.topology.purge(queue)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        load = Load(self.broker.server, queue)
        if not (if_unused and load.consumer_count) and not (if_empty and load.message_count):
            self.broker.topology.delete(queue)

    def prepare_message(
        self,
        body: Any,
        priority: int | None = None,
        content_type: str | None = None,
        content_encoding: str | None = None,
        headers: dict[str, Any] | None = None,
        properties: dict[str, Any] | None = None,
    ) -> dict[str, Any]:
        # kombu still changes the properties after this.
        properties = {} if properties is None else properties
        properties.setdefault("priority", priority or 0)
        content = {"body": body, "content-encoding": content_encoding, "content-type": content_type}
        return {**content, "headers": headers or {}, "properties": properties}

    def basic_publish(
        self,
        message: Mapping[str, Any],
        exchange: str = "",
        routing_key: str = "",
        timeout: float | None = None,
        confirm_timeout: float | None = None,
        **_: Any,
    ) -> None:
        outgoing = row.write(message, exchange or "", routing_key or "", self.address.priority_order)
        self.broker.send(outgoing, timeout or confirm_timeout)

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        poller = self.broker.poller
        self.window.prefetch_count = prefetch_count or 0
        poller.hurry()  # wakes the thread if the new count makes a poll due

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], Any], consumer_tag: str, **_: Any
    ) -> str:
        broker = self.broker
        if self.closed or not self.connection.is_open:
            raise Lost("The channel is closed")
        broker.catch_up()  # makes the declarations that senders in transactions have postponed
        if declaration := broker.topology.queues.get(queue):
            declaration.warn_of_ignored()
            broker.topology.declare_queue(declaration, replaces=True)  # only a consumer replaces its arguments

        def receive(delivery: Delivery) -> None:
            callback(self.message_of(delivery, no_ack))

        subscription = Subscription(queue, declaration, bool(no_ack), self.window, self.connection.inbox, receive)
        if subscription.gets_commands and declaration and declaration.auto_delete:
            # This queue of remote control outlasts a killed worker, whose successor must not obey an old `shutdown`.
            broker.topology.purge(queue)
        consumer_tag = consumer_tag or f"consumer-{subscription.session}"
        with broker.poller.turn():  # locks the owner, and afterwards starts or wakes the thread
            broker.owner.subscribe(subscription)
            self.subscriptions[consumer_tag] = subscription
        return consumer_tag

    def basic_cancel(self, consumer_tag: str, **_: Any) -> None:
        """It raises nothing: the poller does what is left when the server is back."""
        broker = self.broker
        if (subscription := self.subscriptions.pop(consumer_tag, None)) is None:
            return
        with broker.server.lock:
            with suppress(ValueError):  # the server has refused it, or the process is ending
                broker.owner.subscriptions.remove(subscription)
            unseen = list(iter(subscription.take, None))  # the deliveries that still wait for the callback
            for delivery in unseen:
                self.window.unsettled.pop(delivery.tag, None)
            with suppress(Lost, Refused):
                broker.owner.unsubscribe(subscription)
            with suppress(Lost, Refused):
                broker.end(unseen, End.FRESH)  # no callback has seen them, so they do not count as redelivered
                broker.poller.settle(self.window)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> Any:
        broker = self.broker
        with broker.poller.turn():
            if (delivery := twice(lambda: broker.owner.get(queue))) is None:  # `twice` retries after a lost lease
                return None
            if not no_ack:
                self.window.unsettled[delivery.tag] = delivery
            return self.message_of(delivery, no_ack)

    def basic_ack(self, delivery_tag: int, multiple: bool = False) -> None:
        earlier = [tag for tag in self.seen() if tag < delivery_tag] if multiple else []
        self.settle([*earlier, delivery_tag], End.ACKNOWLEDGED)

    def basic_reject(self, delivery_tag: int, requeue: bool = False) -> None:
        self.settle([delivery_tag], End.REQUEUED if requeue else End.ACKNOWLEDGED)

    def basic_recover(self, requeue: bool = False) -> None:
        self.settle(self.seen(), End.REQUEUED)

    def flow(self, active: bool = True) -> None:
        raise NotImplementedError("PostgreSQL has no flow control")

    def close(self) -> None:
        """Requeues its deliveries. They stay in `window`, so a task can settle one that an outage has kept here."""
        broker = self.broker
        if self.closed:
            return
        self.closed = True
        for tag in list(self.subscriptions):
            self.basic_cancel(tag)
        with suppress(Lost, Refused):
            broker.end(list(self.window.unsettled.values()), End.REQUEUED)
            if broker.owner.ended:  # settlements that the server has yet to confirm
                broker.poller.settle(self.window)
        self.connection.channels.discard(self)
        self.connection = None

    def seen(self) -> list[int]:
        """The tags of the unsettled deliveries that have reached a callback."""
        unseen = {delivery.tag for one in list(self.subscriptions.values()) for delivery in list(one.waiting)}
        return [tag for tag in list(self.window.unsettled) if tag not in unseen]

    def settle(self, tags: list[int], end: End) -> None:
        """Returns when the server has stored the settlement. The same poll claims messages for the freed places."""
        broker = self.broker
        deliveries = [delivery for tag in tags if (delivery := self.window.unsettled.pop(tag, None))]
        if self.closed and not all(map(broker.owner.holds, deliveries)):
            raise Lost("The channel is closed, and its messages are back in their queues")
        broker.end(deliveries, end)  # only records the settlements; the next poll sends them
        if any(delivery.id is not None for delivery in deliveries):  # a transient message has no id and no row
            broker.poller.settle(self.window)
        broker.poller.hurry()

    def message_of(self, delivery: Delivery, no_ack: bool) -> Any:
        if no_ack:
            self.broker.end([delivery], End.ACKNOWLEDGED)
        fields = row.read(delivery.envelope, delivery.added_headers, delivery.is_redelivered)
        headers = fields["headers"]
        # The server marks a revoked task by an added header. Celery's worker discards it if its id is in `revoked`.
        is_flagged = headers.pop(REVOKED_HEADER, None) and delivery.added_headers  # else the sender has set it
        if is_flagged and "celery.worker.consumer" in sys.modules:
            task_id = headers.get("id") or fields.get("properties", {}).get("correlation_id")
            sys.modules["celery.worker.state"].revoked.add(task_id)
        return self.Message(delivery.body, delivery_tag=delivery.tag, channel=self, **fields)

    def message_to_python(self, message: Any) -> Any:
        return message
