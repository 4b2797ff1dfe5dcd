"""Turns Celery's worker class into the main process.

The class is changed in place, so that its subclasses and earlier imports follow. Its setup stays Celery's: loader,
settings, `celeryd_init`, queues, `worker_init`, logging. The messenger replaces Celery's built-in steps.
"""

from __future__ import annotations

import sys
from typing import Any

from celery import signals
from kombu.asynchronous import Hub, get_event_loop, set_event_loop

from .. import messenger
from ..compat import preloaded
from ..compat.patch import copy_members
from ..pools import choice
from ..report.options import normalise_options
from ..steps import blueprint, proxies
from . import loop, state
from .consumer import Consumer


class WorkerBlueprint(blueprint.Blueprint):
    name = "Worker"

    def apply(self, parent: Any, **options: Any) -> WorkerBlueprint:
        """Adds what Celery's own steps would, then creates the app's steps of the worker and of the consumer."""
        worker = parent
        preloaded.before_steps()  # imports the modules that Celery's own steps would have loaded
        worker.hub = worker.create_hub()
        worker.timer = worker.hub.timer
        worker.autoscale = bounds(options.get("autoscale"))
        worker.max_concurrency, worker.min_concurrency = worker.autoscale or (None, worker.concurrency)
        worker.autoscaler = proxies.Autoscaler() if worker.autoscale else None
        worker.report_notes = []  # remarks on the app's options, which go into the report
        normalise_options(worker, worker.report_notes)
        if resumable := sys.modules.get("celeriac.resumable.task"):
            resumable.check_tasks(worker.app)  # `celeriac check` sends no `worker_init`
        worker.runner = choice.create_runner(worker)  # the object that runs the tasks of the chosen pool
        worker.pool = worker.runner.pool
        super().apply(worker, **options)
        worker.consumer = Consumer(worker)
        worker.consumer.blueprint.apply(worker.consumer, **options)
        return self


class Worker:
    """The members that replace those of `celery.apps.worker.Worker`."""

    Blueprint = WorkerBlueprint
    beat = None
    #: Whether the worker runs inside a test process (`testing/worker.py`).
    is_embedded = False
    _persistence = blueprint.Missing("worker._persistence")

    def create_hub(self) -> Any:
        return get_event_loop() or set_event_loop(Hub())

    def start(self: Any) -> None:
        if not isinstance(self.blueprint, WorkerBlueprint):
            raise RuntimeError("call celeriac.install() before the worker and its Blueprint class are created")
        loop.Loop(self).run()

    def stop(self, in_sighandler: bool = False, exitcode: int | None = None) -> None:
        if messenger.is_connected():
            messenger.call("exit", code=exitcode, cold=False)

    def terminate(self, in_sighandler: bool = False) -> None:
        if messenger.is_connected():
            messenger.call("exit", code=None, cold=True)

    def stats(self: Any) -> dict[str, Any]:
        return {**messenger.call("stats"), **blueprint.steps_info(self)}

    def should_use_eventloop(self) -> bool:
        return True

    def on_consumer_ready(self, consumer: Any) -> None:
        """The messenger logs that the worker is ready."""
        signals.worker_ready.send(sender=consumer)

    def emit_banner(self) -> None:
        """The messenger prints it, once it has accepted the settings."""

    def purge_messages(self) -> None:
        """The messenger does this, on its own connection."""

    def install_platform_tweaks(self, worker: Any) -> None:
        """`process_signals.py` installs the handlers."""

    @property
    def process_task(self: Any) -> Any:
        """Only tasks for one of Celery's pools pass through here."""
        if "process_task" not in vars(self):
            raise blueprint.Unsupported("worker.process_task does not exist in celeriac")
        return vars(self)["process_task"]

    @process_task.setter
    def process_task(self: Any, function: Any) -> None:
        # Celery's pool sets it first, while the runner is created.
        if hasattr(self, "runner") and not self.runner.uses_celery_pool:
            raise blueprint.Unsupported("worker.process_task does not exist in celeriac")
        vars(self)["process_task"] = function

    @property
    def active_requests(self: Any) -> Any:
        return self.state.active_requests


def install(cls: Any) -> None:
    copy_members(Worker, cls)
    setup_defaults = cls.setup_defaults

    def note_prefetch_option(worker: Any, *args: Any, **options: Any) -> Any:
        worker.has_prefetch_option = is_given("prefetch_multiplier", options)
        return setup_defaults(worker, *args, **options)

    cls.setup_defaults = note_prefetch_option
    state.install()  # makes `celery.worker.state` show the messenger's state


def is_given(name: str, options: dict[str, Any]) -> bool:
    """Whether an option is given. If it is not on the command line, Celery's command passes the setting instead."""
    click = sys.modules.get("click")
    context = click and click.get_current_context(silent=True)
    source = context and context.get_parameter_source(name)
    return options.get(name) is not None and not (source and source.name == "DEFAULT")


def bounds(autoscale: Any) -> Any:
    """`Worker(autoscale=...)` also takes the text `max,min` (`celery/worker/components.py`)."""
    if not isinstance(autoscale, str):
        return autoscale
    most, _, fewest = autoscale.partition(",")
    return [int(most), int(fewest or 0)]
