"""A kombu producer that hands beat's messages to the messenger to publish (`crates/python/src/beat/captured.rs`).

It replaces only the last step, so the app's routes, serializers, signing, compression and signals still apply.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from kombu import Queue
from kombu.utils import json

from ..messenger import amqp_fields
from ..plain import plain
from ..report.queues import described
from ..report.values import simple

Message = dict[str, Any]

#: The types of exchanges that the messenger declares.
KNOWN_EXCHANGES = ("direct", "topic", "fanout")


def capturing(scheduler: Any, take: Callable[[Message], None]) -> Any:
    """Returns a producer that passes each message to `take`. It connects only to declare what the messenger cannot."""
    conf = scheduler.app.conf
    attributes = {"take": staticmethod(take), "facts": {}, "is_amqp": amqp_fields.is_amqp(conf, conf.broker_write_url)}
    cls = type("CapturingProducer", (Capturing, scheduler.Producer), attributes)
    return cls(scheduler.connection, auto_declare=False)


class Capturing:
    take: Callable[[Message], None]
    #: The description of each queue and exchange; `None` if kombu has to declare it.
    facts: dict[Any, Any]
    is_amqp: bool
    maybe_declare: Callable[..., Any]

    def _publish(
        self,
        body: str | bytes,
        priority: Any,
        content_type: str,
        content_encoding: str,
        headers: dict[str, Any],
        properties: dict[str, Any],
        routing_key: str,
        _mandatory: bool,
        _immediate: bool,
        exchange: str,
        declare: list[Any],
        *_: Any,
        **__: Any,
    ) -> None:
        if isinstance(properties.get("reply_to"), Queue):
            properties["reply_to"] = properties["reply_to"].name
        properties = {**{name: encodable(value) for name, value in properties.items()}, "priority": int(priority or 0)}
        if self.is_amqp:
            headers = amqp_fields.written(headers)  # converted as py-amqp would write them
        envelope = {"content-type": content_type, "content-encoding": content_encoding, "properties": properties}
        self.take({
            "envelope": json.dumps({**envelope, "headers": headers}),
            "body": body.encode(content_encoding or "utf-8") if isinstance(body, str) else bytes(body),
            "exchange": plain(exchange),
            "routing_key": plain(routing_key),
            "declare": [facts for facts in map(self.facts_of, declare) if facts],
            "is_event": routing_key == "task.sent" and "task" not in headers,  # `task-sent` goes out after the task
        })  # fmt: skip

    def facts_of(self, entity: Any) -> Any:
        if entity not in self.facts:
            self.facts[entity] = describe(entity)
        if self.facts[entity] is None:
            self.maybe_declare(entity, retry=True, max_retries=1)
        return self.facts[entity]


def encodable(option: Any) -> Any:
    """Converts an option that JSON cannot hold. It must not fail the run, since py-amqp ignores unknown options."""
    try:
        json.dumps(option)
    except (TypeError, ValueError):
        return plain(option)
    return option


def describe(entity: Any) -> Any:
    """Describes a queue or an exchange for the messenger to declare, or returns `None` if kombu has to declare it."""
    if not isinstance(entity, Queue):
        return plain({"exchange": simple(entity.as_dict())}) if entity.type in KNOWN_EXCHANGES else None
    bindings = [entity, *entity.bindings]
    is_known = all(not binding.exchange or binding.exchange.type in KNOWN_EXCHANGES for binding in bindings)
    has_arguments = entity.binding_arguments or any(binding.arguments for binding in entity.bindings)
    # `described` gives the queue as in a worker's report. `[]` takes its warnings, which are dropped here.
    return plain(described(entity, [])) if is_known and not has_arguments else None


@contextmanager
def without_waiting_for_results(app: Any) -> Iterator[None]:
    """Stops Celery from subscribing to results. Beat reads none, and an outage of the store would lose the run."""
    backend = app.backend
    if getattr(backend.on_task_call, "__module__", None) not in ("celery.backends.redis", "celery.backends.rpc"):
        yield
        return
    backend.on_task_call = lambda *_: None
    try:
        yield
    finally:
        del backend.on_task_call
