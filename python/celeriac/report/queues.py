"""Reports the app's queues to the messenger (Rust). `notes` gets a warning for each option that it ignores."""

from __future__ import annotations

from typing import Any

from kombu import Queue
from kombu.common import Broadcast

from .values import PRIORITY, TIME_LIMIT, Notes, Quantity, Reader, normalised, simple, text

#: AMQP has 64 bits for the length of a queue.
LENGTH = Quantity(2**63 - 1, is_whole=True)


def lifetime(name: str, value: Any, notes: Notes) -> Any:
    """Seconds, cut to milliseconds as kombu does it. The broker refuses a declaration that differs by a millisecond."""
    seconds = TIME_LIMIT(name, value, notes)
    return int(seconds * 1000) / 1000 if isinstance(seconds, float) else seconds


#: The function that converts each attribute to the form that the messenger reads.
READERS: dict[str, Reader] = {
    "name": text,
    "routing_key": text,
    "expires": lifetime,
    "message_ttl": lifetime,
    "max_length": LENGTH,
    "max_length_bytes": LENGTH,
    "max_priority": PRIORITY,
}

#: The attributes of a queue that the messenger does not act on.
IGNORED = ("binding_arguments", "consumer_arguments", "no_ack")


def queue_facts(app: Any, notes: Notes) -> dict[str, Any]:
    """The queues that the worker consumes, and all that the app knows."""
    known = app.amqp.queues
    return {
        "consume": [described(queue, notes) for queue in known.consume_from.values()],
        "known": [described(queue, []) for queue in known.values()],
        "broadcasts": [str(queue.name) for queue in known.values() if isinstance(queue, Broadcast)],
        "aliases": {str(alias): str(queue.name) for alias, queue in known.aliases.items()},
    }


def described(queue: Queue, notes: Notes) -> dict[str, Any]:
    of = f"queue {queue.name}: "
    # `simple` turns collections, paths and times into lists, text and seconds. `of` begins each warning.
    facts = normalised(simple(queue.as_dict(recurse=True)), READERS, notes, of)
    if isinstance(facts["queue_arguments"], dict):
        facts["queue_arguments"] = normalised(facts["queue_arguments"], {"x-max-priority": PRIORITY}, notes, of)
    notes.extend(f"{of}{name} is ignored" for name in IGNORED if facts.get(name))
    if any(binding.arguments for binding in queue.bindings):
        notes.append(f"{of}the arguments of bindings are ignored")
    return facts
