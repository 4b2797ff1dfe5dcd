"""Which queues belong to an app. Stages of one app on a shared broker may differ in nothing else."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any


def deployment_facts(app: Any) -> dict[str, Any]:
    """The queues that the app defines, or routes its tasks and periodic tasks to, and whether it names any at all."""
    default = app.conf.task_default_queue
    calls = [{"task": name} for name in app.tasks if not name.startswith("celery.")]
    routed = {queue_of(app, call) for call in [*calls, *app.conf.beat_schedule.values()]}
    # Routing adds missing queues to `app.amqp.queues`.
    defined = app.amqp.Queues(app.conf.task_queues) if app.conf.task_queues else ()
    queues = {*filter(None, routed), *defined, *(() if calls else [default])}
    return {"own_queues": sorted(queues), "names_queues": bool(app.conf.task_routes) or queues != {default}}


def queue_of(app: Any, call: Mapping[str, Any]) -> str | None:
    """`call` has the keys of an entry in `beat_schedule`. The app's own router may fail without the arguments."""
    with suppress(Exception):
        task = app.tasks.get(call["task"])
        options = {"queue": task.queue} if getattr(task, "queue", None) else {}
        options.update(call.get("options") or {})
        route = app.amqp.router.route(options, call["task"], call.get("args") or (), call.get("kwargs") or {}, task)
        # A `Broadcast` has a random name.
        return str(route["queue"].alias or route["queue"].name)
    return None
