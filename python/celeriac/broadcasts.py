"""Declares the exchange of a `Broadcast` queue before a task is sent to it through Redis.

Celery declares nothing for such a queue. kombu then takes the exchange for a direct one, and no worker gets the task.
"""

from __future__ import annotations

from typing import Any

from .compat import imports
from .compat.brokers import described
from .compat.patch import replace_directly


def install() -> None:
    imports.install({"celery.app.routes": change_router})


def change_router(module: Any) -> None:
    from kombu.common import Broadcast

    def route(router: Any, *args: Any, **kwargs: Any) -> Any:
        options = original(router, *args, **kwargs)
        if not isinstance(queue := options.get("queue"), Broadcast) or options.get("declare") is not None:
            return options
        # RabbitMQ knows the exchange, and may not let a sender declare it.
        is_needed = described(router.app.pool.connection).needs_fanout_declared
        return {**options, "declare": [queue.exchange]} if is_needed else options

    original = replace_directly(module.Router, route)
