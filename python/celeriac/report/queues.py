"""The app's queues."""

from __future__ import annotations

from typing import Any


def queue_facts(app: Any) -> dict[str, Any]:
    known = app.amqp.queues
    return {
        "consume": [queue.as_dict(recurse=True) for queue in known.consume_from.values()],
        "known": [queue.as_dict(recurse=True) for queue in known.values()],
    }
