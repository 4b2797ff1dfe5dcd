"""The options of the app's tasks."""

from __future__ import annotations

from typing import Any

from .. import versions

#: What the parent looks at in a task.
TASK = (
    "acks_late", "acks_on_failure_or_timeout", "reject_on_worker_lost", "rate_limit", "time_limit", "soft_time_limit",
    "ignore_result", "store_errors_even_if_ignored", "track_started", "send_events", "priority", "max_retries",
    "default_retry_delay", "expires", "serializer", "typing", "exchange", "routing_key",
)  # fmt: skip


def task_facts(task: Any) -> dict[str, Any]:
    facts = {name: getattr(task, name, None) for name in TASK}
    if versions.IS_5_7:  # what follows a timeout is decided with it
        facts["acks_on_failure_or_timeout"] = task.acks_on_failure
    return facts
