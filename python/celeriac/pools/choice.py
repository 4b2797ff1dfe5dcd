"""Chooses the *runner* of a worker, celeriac's class for its kind of pool, and imports only that one."""

from __future__ import annotations

import sys
import warnings
from importlib import import_module
from typing import Any

from ..compat import installed, private_names
from ..system import frames
from .runner import Runner, needs_celery_pool

#: The pools that have a runner of their own, by their class: name, module and class of the runner.
RUNNERS = {
    "celery.concurrency.prefork:TaskPool": ("prefork", "prefork", "Prefork"),
    "celery.concurrency.solo:TaskPool": ("solo", "solo", "Solo"),
    "celery.concurrency.thread:TaskPool": ("threads", "threads", "Threads"),
    "celery.concurrency.gevent:TaskPool": ("gevent", "green.pool", "Greenlets"),
    "celery.concurrency.eventlet:TaskPool": ("eventlet", "green.pool", "Greenlets"),
    "celeriac.pools.classes:Asyncio": ("asyncio", "coroutines", "Coroutines"),
    "celeriac.pools.classes:Spawn": ("spawn", "prefork", "Spawn"),
}
CUSTOM = "custom", "celery_pool", "CeleryPool"
FEATURES = {  # the private names of Celery that each runner needs; without them the worker exits
    "CeleryPool": private_names.OWN_CLASSES,
    "Coroutines": private_names.ASYNCIO_POOL,
    "Greenlets": private_names.GREEN_POOLS,
    "Spawn": private_names.SPAWN_POOL,
}


def create_runner(worker: Any) -> Runner:
    conf, cls = worker.app.conf, worker.pool_cls
    name, module, runner = RUNNERS.get(f"{cls.__module__}:{cls.__qualname__}", CUSTOM)
    if conf.worker_pool in ("gevent", "eventlet"):
        from celery.worker.components import W_POOL_SETTING

        warnings.warn(UserWarning(W_POOL_SETTING), stacklevel=1)
    if special := next(filter(needs_celery_pool, worker.app.tasks.values()), None):
        if name in ("asyncio", "spawn"):
            sys.exit(f"Error: {special.name} has its own Request or Strategy; use the prefork pool, not {name}")
        _, module, runner = CUSTOM  # only Celery's own pool classes can run such a task
    elif name == "prefork" and getattr(worker, "pool_start_method", conf.get("worker_pool_start_method")) == "spawn":
        name, runner = "spawn", "Spawn"
    if feature := FEATURES.get(runner):
        installed.require(feature)
    frames.register_package()  # lets `inspect` find the source of celeriac's embedded modules
    created: Runner = getattr(import_module(f"{__package__}.{module}"), runner)(worker, name)
    return created
