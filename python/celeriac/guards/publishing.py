"""Notes the messages that tasks send, and whether a broker has confirmed them."""

from __future__ import annotations

from typing import Any

from kombu import Producer

from .. import sends
from .patch import replace


def install() -> None:
    def publish(producer: Any, *args: Any, **kwargs: Any) -> Any:
        is_confirmed = False
        try:
            answer = original(producer, *args, **kwargs)
            is_confirmed = producer.connection is not None and sends.are_confirmed(producer.connection)
            return answer
        finally:
            sends.note(is_confirmed)

    original = replace(Producer, publish)
