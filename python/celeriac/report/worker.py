"""The worker: its options, the signals that have receivers, and what it cannot run."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from celery import signals
from kombu.serialization import prepare_accept_content, registry
from kombu.utils import json

from .. import logs, process, statedb
from ..options import POOLS

#: Where an app may put classes of its own into the parent's work: setting and Celery's own.
PARTS = {
    "worker_consumer": "celery.worker.consumer:Consumer",
    "worker_autoscaler": "celery.worker.autoscale:Autoscaler",
}
TASK_PARTS = {"Strategy": "celery.worker.strategy:default", "Request": "celery.worker.request:Request"}


def listened() -> list[str]:
    """The signals that the parent is to send."""
    return sorted(name for name, one in vars(signals).items() if isinstance(one, signals.Signal) and one.receivers)


def worker_facts(worker: Any, given: dict[str, Any]) -> dict[str, Any]:
    """The options as Celery resolved them from command line, settings and signals."""
    names = (
        "hostname", "concurrency", "loglevel", "logfile", "optimization", "autoscale", "time_limit", "soft_time_limit",
        "max_tasks_per_child", "max_memory_per_child", "prefetch_multiplier", "disable_rate_limits", "statedb",
        "task_events", "pool_restarts", "worker_lost_wait", "schedule_filename", "scheduler", "pidfile",
    )  # fmt: skip
    facts: dict[str, Any] = {name: getattr(worker, name, None) for name in names}
    facts["pool"] = worker.pool_name
    shapes = {"solo": (1, 1), **dict.fromkeys(("threads", "asyncio", "gevent", "eventlet"), (1, worker.concurrency))}
    facts["processes"], facts["jobs"] = shapes.get(facts["pool"], (worker.concurrency, 1))
    facts["prefetch_is_open"] = prefetch_is_open(worker, given)
    facts["log_through_app"] = logs.level(worker)
    facts["identity"] = process.identity()
    facts["revoked"] = statedb.revoked(worker)
    facts["app"] = worker.app.main or "__main__"
    # The app may have registered serializers of its own, whose names mean nothing to the parent.
    facts["json_is_kombus"] = getattr(registry, "_decoders", {}).get("application/json") is json.loads
    facts["accept"] = sorted(prepare_accept_content(worker.app.conf.accept_content))
    return facts


def prefetch_is_open(worker: Any, given: dict[str, Any]) -> bool:
    """Whether nobody has said how many messages are prefetched for each process: command line, settings, signals."""
    conf, name = worker.app.conf, "worker_prefetch_multiplier"
    if given.get("prefetch_multiplier") is not None or worker.prefetch_multiplier != conf[name]:
        return False
    # Only Celery's own look-up knows older names and an app's prefix: is what it finds the default, or the same number?
    defaults = conf.maps[-1]
    key = name if name in defaults else "CELERYD_PREFETCH_MULTIPLIER"
    usual = defaults[key]
    defaults[key] = mark = type("Default", (int,), {})(usual)
    try:
        return conf[name] is mark
    finally:
        defaults[key] = usual


def unsupported(worker: Any) -> Iterator[str]:
    """What the app has that does not run here: a line each."""
    app = worker.app
    if worker.pool_name not in POOLS:
        yield f"pool {worker.pool_name}: there are {', '.join(sorted(set(POOLS.values())))}"
    yield from sorted(worker.blueprint.refused + worker.consumer.blueprint.refused)
    for name, own in PARTS.items():
        value = app.conf[name]
        if value and value != own:
            yield f"{name} = {value}"
    for name, task in sorted(app.tasks.items()):
        for attribute, own in TASK_PARTS.items():
            if getattr(task, attribute, own) != own:
                yield f"task {name}: {attribute} = {plain_name(getattr(task, attribute))}"


def plain_name(value: Any) -> str:
    return value if isinstance(value, str) else f"{value.__module__}:{value.__qualname__}"
