"""Finds an app's queues. They distinguish it from other deployments with the same tasks and broker, such as staging."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from kombu.common import Broadcast


def deployment_facts(app: Any) -> dict[str, Any]:
    """The queues that the app defines or routes to. `names_queues` is false with no routes and only the default."""
    default = app.conf.task_default_queue
    calls = [{"task": name} for name in app.tasks if not name.startswith("celery.")]
    routed = {place for call in [*calls, *app.conf.beat_schedule.values()] for place in places_of(app, call)}
    # Routing adds missing queues to `app.amqp.queues`.
    defined = app.amqp.Queues(app.conf.task_queues) if app.conf.task_queues else ()
    queues = {*routed, *defined, *(() if calls else [default])}
    return {"own_queues": sorted(queues), "names_queues": bool(app.conf.task_routes) or queues != {default}}


def routed_queues(app: Any) -> list[str]:
    """The queues that the monitor expects tasks in, without broadcasts. Routes may name tasks of another app."""
    calls = [
        *({"task": name} for name in app.tasks if not name.startswith("celery.")),
        *app.conf.beat_schedule.values(),
    ]
    named: set[Any] = {place for call in calls for place in places_of(app, call)[:1]}
    with suppress(Exception):
        for router in app.amqp.routes:
            for route in (*getattr(router, "map", {}).values(), *getattr(router, "patterns", {}).values()):
                queue = route.get("queue") if isinstance(route, Mapping) else route
                named.add(getattr(queue, "name", queue))
    broadcasts = {queue.alias for queue in app.conf.task_queues or () if isinstance(queue, Broadcast)}
    return sorted(name for name in named - broadcasts if isinstance(name, str) and not name.startswith("bcast."))


def queue_of(app: Any, entry: Mapping[str, Any]) -> str | None:
    """The most exact of a periodic task's `places_of`. `None` for Celery's own tasks, which every deployment has."""
    places = [] if str(entry["task"]).startswith("celery.") else places_of(app, entry)
    return places[-1] if places else None


def places_of(app: Any, call: Mapping[str, Any]) -> list[str]:
    """The name of a call's queue, then `EXCHANGE/KEY` if the route has one of these and only the default queue.

    `call` has the keys of an entry in `beat_schedule`. The list is empty if a router fails, as without arguments.
    """
    places = []
    with suppress(Exception):
        task = app.tasks.get(call["task"])
        options = {"queue": task.queue} if getattr(task, "queue", None) else {}
        options.update(call.get("options") or {})
        route = app.amqp.router.route(options, call["task"], call.get("args") or (), call.get("kwargs") or {}, task)
        queue, exchange, key = (route.get(name) for name in ("queue", "exchange", "routing_key"))
        # A `Broadcast` has a random name.
        name = queue.alias if isinstance(queue, Broadcast) else getattr(queue, "name", app.conf.task_default_queue)
        places.append(str(name))
        if (exchange or key) and name == app.conf.task_default_queue:
            places.append(f"{getattr(exchange, 'name', exchange) or ''}/{key or ''}")
    return places
