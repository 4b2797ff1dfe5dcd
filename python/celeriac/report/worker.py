"""Reports the worker to the messenger (Rust): its options, the signals that have receivers, and what it cannot run."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any

from celery import signals
from celery.utils.imports import symbol_by_name
from kombu.serialization import prepare_accept_content, registry
from kombu.utils import json

from .. import logs, process, statedb
from ..pools.runner import has_own_strategy
from ..steps.blueprint import CANNOT_LEAVE_OUT, overrides
from . import log_probe

#: The settings for classes whose work the messenger does, with Celery's own classes.
PARTS = {
    "worker_consumer": "celery.worker.consumer:Consumer",
    "worker_autoscaler": "celery.worker.autoscale:Autoscaler",
}
#: The methods by which a consumer takes messages that are no tasks.
MESSAGE_HANDLERS = ("create_task_handler", "on_decode_error", "on_invalid_task", "on_unknown_message")


def listened(worker: Any) -> list[str]:
    """The signals that the messenger must trigger. With one of Celery's pool classes, Celery sends `task_received`."""
    names = {name for name, one in vars(signals).items() if isinstance(one, signals.Signal) and one.receivers}
    return sorted(names - {"task_received"} if worker.runner.uses_celery_pool else names)


def step_features(worker: Any) -> list[str]:
    """Which blueprints have steps, and whether something adds to `inspect stats`."""
    has_info = any(overrides(step, "info") for step in worker.steps + worker.consumer.steps)
    found = {
        # `order` has all bootsteps, while `steps` lacks those that are a plain `Step`.
        "worker": worker.blueprint.order,
        "consumer": worker.consumer.blueprint.order,
        "info": has_info or worker.runner.uses_celery_pool,
    }
    return [name for name, is_there in found.items() if is_there]


def banner(worker: Any) -> str:
    cls, worker.pool_cls = worker.pool_cls, worker.runner.name
    try:
        return f"{worker.startup_info()}{worker.extra_info() or ''}"
    except ImportError:  # the broker's library, which only the app itself would need
        return ""
    finally:
        worker.pool_cls = cls


def main_facts(worker: Any) -> dict[str, Any]:
    """The options that Celery passes on to its steps, and how the tasks run."""
    names = ("without_gossip", "without_mingle", "without_heartbeat", "heartbeat_interval")
    return {
        **{name: worker.options.get(name) for name in names},
        "app_name": str(worker.app.main or "celery"),
        "is_embedded": worker.is_embedded,
        "purge": worker.purge,
        "no_color": worker.no_color,
        "uses_celery_pool": worker.runner.uses_celery_pool,
        "own_strategies": [name for name, task in worker.app.tasks.items() if has_own_strategy(task)],
        "event_content_type": own_content_type(worker.app.conf.event_serializer),
        "replaces_json": not reads_json(),
    }


def own_content_type(serializer: Any) -> str | None:
    """The content type of a serializer that the messenger lacks, such as a `json` that the app has replaced."""
    is_own = isinstance(serializer, str) and serializer not in ("json", "msgpack", "yaml")
    return registry.name_to_type.get(serializer) if is_own or serializer == "json" and not writes_json() else None


def reads_json() -> bool:
    """Whether kombu still decodes plain JSON. An app's own decoder may only add types, or may expect encryption."""
    try:
        return bool(registry._decoders["application/json"]('{"id": 1}') == {"id": 1})
    except Exception:
        return False


def writes_json() -> bool:
    try:
        return bool(json.loads(registry.dumps({"id": 1}, "json")[2]) == {"id": 1})
    except Exception:
        return False


def worker_facts(worker: Any) -> dict[str, Any]:
    """The options as Celery resolved them from command line, settings and signals."""
    names = (
        "hostname", "concurrency", "loglevel", "logfile", "optimization", "autoscale", "time_limit", "soft_time_limit",
        "max_tasks_per_child", "max_memory_per_child", "prefetch_multiplier", "disable_rate_limits", "statedb",
        "task_events", "pool_restarts", "worker_lost_wait", "schedule_filename", "scheduler", "pidfile",
    )  # fmt: skip
    facts: dict[str, Any] = {name: getattr(worker, name, None) for name in names}
    facts["pool"] = worker.runner.name
    facts["processes"], facts["jobs"] = worker.runner.shape()  # `jobs` is how many tasks each process runs at once
    facts["prefetch_is_open"] = prefetch_is_open(worker)
    # With sample lines to imitate, the messenger writes its log itself. Otherwise it passes Python this level and up.
    facts["log_samples"] = log_probe.samples(worker)
    facts["log_through_app"] = None if facts["log_samples"] else logs.level()
    facts["identity"] = process.identity()  # the user, groups and umask, which the messenger adopts
    facts["revoked"] = statedb.revoked(worker)
    facts["app"] = worker.app.main or "__main__"
    # Only with kombu's own JSON decoder may the messenger decode JSON in place of the pool's children.
    facts["json_is_kombus"] = getattr(registry, "_decoders", {}).get("application/json") is json.loads
    # Content types, because the names of the app's own serializers mean nothing to the messenger.
    facts["accept"] = sorted(prepare_accept_content(worker.app.conf.accept_content))
    return facts


def prefetch_is_open(worker: Any) -> bool:
    """Whether no option, setting or signal sets the prefetch multiplier, so that adaptive delivery may choose it."""
    conf, name = worker.app.conf, "worker_prefetch_multiplier"
    if worker.has_prefetch_option or worker.prefetch_multiplier != conf[name]:
        return False
    # The app may have set the default's value, under any name. So this marks the default, and looks for the mark.
    defaults = conf.maps[-1]
    key = name if name in defaults else "CELERYD_PREFETCH_MULTIPLIER"
    usual = defaults[key]
    defaults[key] = mark = type("Default", (int,), {})(usual)
    try:
        return conf[name] is mark
    finally:
        defaults[key] = usual


def unsupported(worker: Any) -> Iterator[str]:
    """What the app has that does not run here, and that `--ignore-unsupported` leaves out: a line each."""
    conf = worker.app.conf
    yield from sorted(worker.blueprint.refused + worker.consumer.blueprint.refused)
    replaced = {name: conf[name] for name, own in PARTS.items() if conf[name] and conf[name] != own}
    if "worker_consumer" in replaced and handles_messages(symbol_by_name(conf.worker_consumer)):
        sys.exit(f"Error: unsupported feature: worker_consumer = {conf.worker_consumer}; {CANNOT_LEAVE_OUT}")
    yield from (f"{name} = {value}" for name, value in replaced.items())


def handles_messages(consumer: Any) -> bool:
    modules = (getattr(getattr(consumer, name, None), "__module__", "") for name in MESSAGE_HANDLERS)
    return not all(module.startswith("celery.") for module in modules)
