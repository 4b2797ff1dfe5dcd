"""The one wrapper around the sending of a message. It notes whether the broker has confirmed it."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from kombu import Producer

from .. import wire
from ..compat.patch import replace_once
from ..messenger import sends
from . import full

#: Where this process reports. A later worker of the same process replaces it.
messenger: wire.Packets | None = None


def install(packets: wire.Packets | None) -> None:
    global messenger
    messenger = packets

    def publish(producer: Any, *args: Any, **kwargs: Any) -> Any:
        fields = fields_of_task(args, kwargs)
        if fields.get("retries"):
            announce_retry(fields["id"], fields.get("eta"))
        return full.wait_for_room(producer, partial(send, producer, args, kwargs, fields))

    def send(producer: Any, args: tuple[Any, ...], kwargs: dict[str, Any], fields: dict[str, Any]) -> Any:
        try:
            answer = original(producer, *args, **kwargs)
            sends.note((connection := producer.connection) is not None and sends.are_confirmed(connection), fields)
        except BaseException:
            sends.note_failure(fields)
            raise
        return answer

    original = replace_once(Producer, publish)


def fields_of_task(args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
    """The headers, or the body in protocol 1. Other messages have none."""
    for fields in (kwargs.get("headers"), *args[:1]):
        if isinstance(fields, dict) and "id" in fields and "task" in fields:
            return fields
    return {}


def announce_retry(task_id: Any, eta: Any) -> None:
    """Recovery must not fail a task whose retry waits in a queue, where nobody can find it."""
    if messenger and isinstance(task_id, str):
        with suppress(OSError, ValueError):  # the worker has ended, or a task has forked this process
            messenger.send(("retries", task_id, eta if type(eta) is str else None))
