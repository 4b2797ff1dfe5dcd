"""The option `priority_order`. `crates/postgres/src/priorities.rs` does the same.

The schema runs the highest value of its column first. Only that column follows the option: a message keeps the app's
number, so it means the same in a retry and on another broker.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any

from .address import LOWEST_FIRST, warn_once

#: As on Redis, a higher priority counts as this one.
LAST = 9
#: The `max_priority` of the queues whose lowest priority runs first, and of no others. It shows a sender their order.
MARK = 254

UNSTATED = (
    "The app uses priorities, but has not stated their order. Set priority_order in broker_transport_options or in the "
    "URL: lowest_first as on Redis, or highest_first as on RabbitMQ."
)


def column_of(properties: Mapping[str, Any], headers: Mapping[str, Any], order: str) -> int:
    try:
        priority = int(min(max(float(properties.get("priority") or 0), 0), 255))
    except (TypeError, ValueError, OverflowError):
        priority = 0
    if priority and not order:
        if is_new_call(headers):
            raise ValueError(UNSTATED)
        warn_once(UNSTATED)
    return LAST - min(priority, LAST) if order == LOWEST_FIRST else priority


def is_new_call(headers: Mapping[str, Any]) -> bool:
    """A retry, a handover or the next step of a workflow is none: an error would end work that has begun."""
    continues = headers.get("parent_id") or headers.get("retries") or any(map(is_of_worker, headers))
    celery = sys.modules.get("celery")
    return "task" in headers and not continues and not (celery and celery.current_app.current_worker_task)


def is_of_worker(header: Any) -> bool:
    return str(header).startswith("celeriac_")


def max_priority_of(declared: Any, order: str) -> Any:
    if order == LOWEST_FIRST:
        return MARK
    return MARK + 1 if declared == MARK else declared


def compare(queue: str, max_priority: int, order: str) -> None:
    """Warns if an existing queue has another order than this process."""
    if (max_priority == MARK) != (order == LOWEST_FIRST):
        here, there = ("has", "without") if order == LOWEST_FIRST else ("lacks", "with")
        warn_once(
            f"This process {here} priority_order=lowest_first, but the queue {queue} was declared {there} it. "
            "Tasks run in a wrong order until all workers and senders agree."
        )
