"""Notes the messages that tasks send, and whether a broker has confirmed them. The messenger learns of each retry."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from kombu import Producer

from .. import wire
from ..compat.patch import replace_once
from ..messenger import sends

#: Where this process reports. A later worker of the same process replaces it.
messenger: wire.Packets | None = None


def announce_retry(fields: Any) -> None:
    """No verdict may fail a task whose retry waits in a queue, where nobody can find it."""
    if messenger and isinstance(fields, dict) and fields.get("retries") and isinstance(fields.get("id"), str):
        with suppress(OSError, ValueError):  # the worker has ended, or a task has forked this process
            messenger.send(("retries", fields["id"]))


def install(packets: wire.Packets) -> None:
    global messenger
    messenger = packets

    def publish(producer: Any, *args: Any, **kwargs: Any) -> Any:
        is_confirmed = False
        # Protocol 1 has these fields in its body.
        for fields in (kwargs.get("headers"), *args[:1]):
            announce_retry(fields)
        try:
            answer = original(producer, *args, **kwargs)
            is_confirmed = producer.connection is not None and sends.are_confirmed(producer.connection)
            return answer
        finally:
            sends.note(is_confirmed)

    original = replace_once(Producer, publish)
