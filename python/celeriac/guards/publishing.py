"""Notes the messages that fail, or that no broker confirms."""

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
            if not is_confirmed:
                sends.note_unconfirmed()

    original = replace(Producer, publish)
