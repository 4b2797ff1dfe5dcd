"""What the requests of Celery's tasks do not say by themselves."""

from __future__ import annotations

from typing import Any
from uuid import UUID

#: The header that counts the crashes of a task (`crates/worker/src/request/deaths.rs`). It may be 0.
DEATHS = "celeriac_deliveries"


def is_redelivered(request: Any) -> bool:
    """Whether the broker has delivered the task before, or a worker has sent it again after a crash.

    The request is a `Context`, or a dictionary with its fields.
    """
    return bool((request.get("delivery_info") or {}).get("redelivered")) or request.get(DEATHS) is not None


def is_random(task_id: Any) -> bool:
    """Whether the id is a random UUID. Any other may be reused, so its stored state may be of an earlier call."""
    try:
        return UUID(task_id).version == 4
    except (AttributeError, TypeError, ValueError):
        return False
