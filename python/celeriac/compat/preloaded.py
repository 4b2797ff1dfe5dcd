"""Imports the modules that Celery's worker would, at the same stage of the start, since that affects loggers.

Apps rely on them: after a plain `import celery`, a task can use `celery.app.control`.
"""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module

COMMANDS = (
    "beat", "call", "control", "events", "graph", "list", "logtool", "migrate", "multi", "purge", "result", "shell",
    "upgrade", "worker",
)  # fmt: skip
#: These commands load an interactive shell and all plugins, which take 10 MiB and more, so they load at first use.
ON_DEMAND = ("amqp", "celery")


def before_app() -> None:
    load("celery.__main__", *(f"celery.bin.{name}" for name in COMMANDS))
    load("xml.dom.minidom", "xml.parsers.expat")  # they come with that shell
    add_on_demand()


def add_on_demand() -> None:
    """Adds lazy modules, since some apps look for `celery.bin.celery` in `sys.modules` to detect a worker."""
    from . import lazy  # it imports `threading`, which must wait for the patches of a green pool

    for name in ON_DEMAND:
        lazy.add(f"celery.bin.{name}")


def for_pool_option(pool: str | None) -> None:
    """What `maybe_patch_concurrency` loads for `-P`. Its patches touch `current_app`, which loads more."""
    if name := import_module("celery.concurrency").ALIASES.get(pool):
        load(name.partition(":")[0])
    if pool in ("gevent", "eventlet"):
        load("celery.app.log", "celery.backends.base", "celery.loaders.default", "celery.utils.deprecated")


def before_steps() -> None:
    load("celery.worker.components", "celery.worker.autoscale", "celery.worker.consumer")
    load("celery.app.control", "celery.app.events", "celery.events.state", "celery.worker.consumer.delayed_delivery")


def before_pool() -> None:
    load("celery.worker.strategy", "billiard.popen_fork", "billiard.sharedctypes", "billiard.synchronize")
    load("billiard.pool")  # Celery's event loop patches it, whatever the pool


def load(*names: str) -> None:
    for name in names:
        with suppress(ImportError, OSError):  # the worker itself needs none of them
            import_module(name)
