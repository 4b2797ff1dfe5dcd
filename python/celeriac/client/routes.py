"""For `export-config`: the app's routes as one list, exact names first (`crates/worker/src/settings/route.rs`)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from celery.app.routes import MapRoute
from kombu import Queue
from kombu.common import Broadcast

from ..report.values import Notes

Options = dict[str, Any]

DESTINATION = ("queue", "exchange", "exchange_type", "routing_key")
#: The other options that a route of a Rust program has, with the settings that are their defaults.
OTHERS = {"priority": "task_default_priority", "serializer": "task_serializer", "compression": "task_compression"}
FLAGS = {re.IGNORECASE: "i", re.DOTALL: "s", re.MULTILINE: "m", re.VERBOSE: "x"}


def routes_of(app: Any, notes: Notes) -> list[Options]:
    """One route for each task name, then one for each pattern. A task's own options override those of its route."""
    tables = tables_of(app.conf.task_routes, notes)
    routers = [MapRoute(table) for table in tables]

    def route_of(name: str) -> Options:
        return next((route for router in routers if (route := router(name)) is not None), {})

    names = {key: route_of(key) for table in tables for key, _ in table if not is_pattern(key)}
    # Rust may refuse a regular expression of Python, so every known task with a route then gets one by its name.
    has_regex = any(isinstance(key, re.Pattern) for table in tables for key, _ in table)
    for name, task in sorted(app.tasks.items()):
        route = route_of(name)
        if (own := own_options(task, route, app.conf)) or (route and has_regex):
            names[name] = {**route, **own}
    patterns = [(key, route) for table in tables for key, route in table if is_pattern(key)]
    routes = []
    for key, route in (*names.items(), *patterns):
        tasks = selector(key)
        try:
            routes.append({**tasks, **converted(app, route, f"task_routes: {tasks['tasks']}", notes)})
        except KeyError as error:
            notes.append(f"task_routes: {tasks['tasks']}: the queue {error} is missing from task_queues")
    return routes


def tables_of(routes: Any, notes: Notes) -> list[list[tuple[Any, Any]]]:
    """The routers that are no code, each as pairs of a name or pattern and a route (`celery/app/routes.py`)."""
    tables = []
    for router in routes if isinstance(routes, (list, tuple)) else [routes]:
        if isinstance(router, (Mapping, list, tuple)):
            tables.append(list(router.items() if isinstance(router, Mapping) else router))
        elif router is not None:
            name = router if isinstance(router, str) else getattr(router, "__name__", type(router).__name__)
            notes.append(f"task_routes: the router {name} is Python code; add routes for what Rust runs or sends")
    return tables


def is_pattern(key: Any) -> bool:
    return isinstance(key, re.Pattern) or "*" in key


def selector(key: Any) -> Options:
    if not isinstance(key, re.Pattern):
        return {"tasks": key}
    flags = "".join(letter for flag, letter in FLAGS.items() if key.flags & flag)
    return {"tasks": (f"(?{flags})" if flags else "") + key.pattern.replace(r"\Z", r"\z"), "regex": True}


def own_options(task: Any, route: Options, conf: Any) -> Options:
    """The task's routing options. Those equal to the app's defaults are kept only where they override the route."""
    own = {name: getattr(task, name, None) for name in ("queue", "exchange", "routing_key", "expires", *OTHERS)}
    defaults = {name: conf[setting] for name, setting in OTHERS.items() if name not in route}
    return {name: value for name, value in own.items() if value not in (None, defaults.get(name))}


def converted(app: Any, route: Any, label: str, notes: Notes) -> Options:
    """The route with only the options that Rust supports. `notes` gets each other one, after `label`."""
    given = {"queue": route} if isinstance(route, (str, Queue)) else dict(route)
    options = destination(app, given)
    for name, value in given.items():
        if is_portable(name, value):
            options[name] = value
        elif name not in DESTINATION and value is not None:
            notes.append(f"{label}: {name}={value!r:.60}")
    return options


def is_portable(name: str, value: Any) -> bool:
    if name == "serializer":
        return value in ("json", "msgpack", "yaml")
    if name == "priority":
        return isinstance(value, int) and 0 <= value <= 255
    if name == "expires":
        return isinstance(value, (int, float)) and value >= 0
    return name == "compression" and isinstance(value, str)


def destination(app: Any, route: Options) -> Options:
    """The queue, or the exchange and key, to which Celery would send (`send_task_message` in `celery/app/amqp.py`)."""
    named, exchange, key = (route.get(name) for name in ("queue", "exchange", "routing_key"))
    if not (named or exchange or key):
        return {}
    queues = app.amqp.queues
    if isinstance(named, Queue):
        queue = queues.setdefault(named.name, named)
    else:
        queue = queues[named or app.conf.task_default_queue]
    kind = route.get("exchange_type") or getattr(queue.exchange, "type", "direct")
    # The queue's name suffices with a direct exchange, or if the route has only a queue whose exchange is no fanout.
    if not (exchange and key) and (kind == "direct" or not (exchange or key or kind == "fanout")):
        return {"queue": queue.name}
    exchange = exchange or queue.exchange
    address = {"exchange": getattr(exchange, "name", exchange), "routing_key": key or queue.routing_key or ""}
    return {"queue": queue.name, **address} if named and not isinstance(queue, Broadcast) else address
