"""Celery's step `Gossip`, which is `consumer.gossip`. The messenger knows the cluster and holds the elections."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Any

from celery.worker.consumer import gossip
from kombu import Consumer
from kombu.exceptions import ContentDisallowed, DecodeError
from kombu.serialization import prepare_accept_content

from .. import messenger
from ..compat.own_settings import own_setting
from ..messenger.carried import pack, unpack
from .blueprint import Unsupported
from .members import Members

#: The messenger does the work of these methods, so overriding them has no effect.
MESSENGERS_METHODS = ("get_consumers", "on_elect", "on_elect_ack", "on_message", "periodic")


class EventHandlers(dict[str, Any]):
    """`gossip.event_handlers`. The worker subscribes to each routing key that the app sets, and to no other."""

    def __init__(self, defaults: dict[str, Any], subscribe: Callable[[str], None]) -> None:
        super().__init__(defaults)
        self.subscribe = subscribe

    def __setitem__(self, key: str, handler: Any) -> None:
        super().__setitem__(key, handler)
        self.subscribe(key)

    def update(self, *args: Any, **kwargs: Any) -> None:
        for key, handler in dict(*args, **kwargs).items():
            self[key] = handler

    def setdefault(self, key: str, handler: Any = None) -> Any:
        if key not in self:
            self[key] = handler
        return self[key]


class Gossip(gossip.Gossip):
    name = gossip.Gossip.name

    def __init__(self, c: Any, without_gossip: bool = False, **options: Any) -> None:
        for method in MESSENGERS_METHODS:
            if getattr(type(self), method) is not getattr(gossip.Gossip, method):
                raise Unsupported(f"it overrides Gossip.{method}, which the worker does not call")
        previous = c._gossip  # `c` is the consumer, which creates an instance when the app first uses `c.gossip`
        # Without `without_gossip`, Celery would import the broker's library to see whether it is compatible.
        super().__init__(c, without_gossip=True, **options)
        self.enabled = not without_gossip
        self.consumer = c
        self.dispatcher = c.event_dispatcher
        self.state = c.app.events.State(
            on_node_join=self.on_node_join, on_node_leave=self.on_node_leave, max_tasks_in_memory=1
        )
        self.update_state = self.state.event
        self.members = Members(self.state)
        #: The routing keys that the app has handlers for, each with its consumer while the step runs.
        self.subscriptions: dict[str, Any] = {}
        self.is_running = False
        self.event_handlers: Any = EventHandlers(self.event_handlers, self.subscribe)
        if previous is not None:
            self.replace(previous)
        elif messenger.is_connected():
            self.follow()

    def replace(self, previous: Gossip) -> None:
        """Takes over the state of an earlier instance, which other steps may have kept, for the app's subclass."""
        for name in ("on", "state", "update_state", "members", "election_handlers", "event_handlers", "subscriptions"):
            setattr(self, name, getattr(previous, name))
        self.event_handlers.subscribe = self.subscribe
        if self.election_handlers.get("task") == previous.call_task:  # Celery's default handler
            self.election_handlers["task"] = self.call_task
        previous.enabled = False

    def follow(self) -> None:
        """Has the messenger report changes of the cluster from now on."""
        messenger.call("follow_gossip")
        for fields in messenger.call("members"):
            self.members.join(fields)

    def start(self, c: Any) -> None:
        self.is_running = True
        for key in list(self.subscriptions):
            self.subscribe(key)

    def stop(self, c: Any) -> None:
        """The consumers end with their connection."""
        self.is_running = False
        self.subscriptions = dict.fromkeys(self.subscriptions)

    shutdown = stop

    def subscribe(self, key: str) -> None:
        if own_setting(self.app, "celeriac_control_url"):
            raise Unsupported("gossip.event_handlers does not receive the events of celeriac_control_url")
        if not self.consumer.blueprint.types:  # the app has no consumer steps
            raise Unsupported("gossip.event_handlers needs the connection of a consumer bootstep")
        if self.subscriptions.setdefault(key) is None and self.is_running:
            # A channel each, because kombu's Redis transport keeps one routing key for each channel and exchange.
            channel = self.consumer.connection.channel()
            receiver = self.Receiver(channel, routing_key=key)
            on_message = partial(self.on_subscribed, key)
            consumer = Consumer(channel, [receiver.queue], on_message=on_message, accept=self.accepted(), no_ack=True)
            consumer.consume()
            self.subscriptions[key] = consumer

    def on_subscribed(self, key: str, message: Any) -> None:
        if message.delivery_info["routing_key"] != key or key not in self.event_handlers:
            return
        try:
            # kombu accepts text and an empty body from anybody.
            if not isinstance(message.payload, (dict, list)):
                raise DecodeError("it is not an event")
        except (ContentDisallowed, DecodeError) as error:
            gossip.logger.error("cannot decode an event (%s): %r", key, error)
            return
        self.on_message(None, message)

    def accepted(self) -> set[str]:
        """The content types of events that the messenger accepts (`crates/worker/src/observe/events/format.rs`)."""
        conf = self.app.conf
        accepts_json = "application/json" in prepare_accept_content(conf.accept_content)
        return {conf.event_serializer or "json", *(["json"] if accepts_json else [])}

    def election(self, id: str, topic: str, action: Any = None) -> None:
        """`pack` lets any `action` cross the messenger, and `act` unpacks it on the winner."""
        messenger.call("election", id=str(id), topic=topic, action=pack(action, self.app.conf.event_serializer))

    def act(self, topic: str, action: Any) -> None:
        """Calls the handler of an election that this worker has won."""
        if topic not in self.election_handlers:
            gossip.logger.error("Unknown election topic %r", topic)
            return
        try:
            self.election_handlers[topic](unpack(action))
        except Exception as error:
            gossip.logger.exception("Ignored error from the handler of the election topic %r: %r", topic, error)

    def notify(self, change: str, fields: dict[str, Any]) -> None:
        """Applies a `node_join`, `node_leave` or `node_lost` to the state, and calls its handlers."""
        has_joined = change == "node_join"
        member = self.members.join(fields) if has_joined else self.members.end(fields, change == "node_leave")
        gossip.logger.addFilter(is_news)
        try:
            getattr(self, "on_" + change)(member)
        finally:
            gossip.logger.removeFilter(is_news)
            if not has_joined:
                self.members.forget(member.hostname)

    def _call_handlers(self, handlers: Any, *args: Any, **kwargs: Any) -> None:
        """Calls a copy of the handlers, because a handler may remove itself."""
        super()._call_handlers(list(handlers), *args, **kwargs)


def is_news(record: logging.LogRecord) -> bool:
    """A log filter that drops Celery's lines about a node's change, which the messenger has logged already."""
    return not record.funcName.startswith("on_node_")
