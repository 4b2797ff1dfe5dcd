"""Celery's blueprint, which orders and starts bootsteps, for the app's steps. The messenger replaces Celery's own."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

from celery import bootsteps
from celery.utils.log import worker_logger

from .. import messenger

CANNOT_LEAVE_OUT = "it handles messages, so run the app with `celery worker`"


class Unsupported(AttributeError):
    """The app uses a part of Celery's worker that has no Python object here."""

    #: Whether the worker would reject messages that the app means to handle, if it left the step out.
    handles_messages = False


class Missing:
    """An attribute of Celery's that cannot work here. Setting it fails too, because it would have no effect."""

    def __init__(self, name: str = "", handles_messages: bool = False) -> None:
        self.name = name
        self.handles_messages = handles_messages

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = self.name or f"{owner.__name__.lower()}.{name}"

    def __get__(self, instance: Any, owner: type | None = None) -> NoReturn:
        error = Unsupported(f"{self.name} does not exist in celeriac")
        error.handles_messages = self.handles_messages
        raise error

    def __set__(self, instance: Any, value: Any) -> NoReturn:
        self.__get__(instance)


class Blueprint(bootsteps.Blueprint):
    #: Whether a step that turns out to be unsupported at its start is left out (`--ignore-unsupported`).
    ignores_unsupported = False

    def apply(self, parent: Any, **options: Any) -> Blueprint:
        """Creates the steps in the order of their requirements. `refused` names those that cannot run."""
        self.refused: list[str] = []
        self.order: list[Any] = []
        self.steps = self.claim_steps()
        # Celery's own steps exist before those of the app, even if these do not require them.
        for cls in sorted(self._finalize_steps(self.steps), key=lambda cls: not is_builtin(cls)):
            with self.creating(cls):
                if step_class := self.step_class(cls):
                    self.steps[cls.name] = step_class(parent, **options)
                    self.order.append(self.steps[cls.name])
        for step in self.order:
            with self.creating(step):
                step.include(parent)
        return self

    def step_class(self, cls: Any) -> Any:
        """The class that runs for a step; `None` if the messenger does its work."""
        if is_builtin(cls):
            return None
        # A subclass of a built-in step would do the work of the messenger a second time.
        for base in filter(is_builtin, cls.__mro__):
            raise Unsupported(f"it extends Celery's step {base.__name__}")
        return cls

    @contextmanager
    def creating(self, step: Any) -> Iterator[None]:
        """Notes a step that cannot run in `refused`, or exits if that step handles messages."""
        try:
            yield
        except Unsupported as error:
            if error.handles_messages:
                sys.exit(f"Error: unsupported feature: {self.describe(step, error)}; {CANNOT_LEAVE_OUT}")
            self.refused.append(self.describe(step, error))

    def start(self, parent: Any) -> None:
        self.state, self.started = bootsteps.RUN, 0
        for step in list(parent.steps):
            self._debug("Starting %s", step.alias)
            try:
                getattr(step, "start_in_blueprint", step.start)(parent)  # only `mingle.py` defines it
                self.started += 1
            except Unsupported as error:
                text = f"unsupported feature: {self.describe(step, error)}"
                if error.handles_messages:
                    raise Unsupported(f"{text}; {CANNOT_LEAVE_OUT}") from error
                if not self.ignores_unsupported:
                    raise Unsupported(f"{text}; pass --ignore-unsupported to start without it") from error
                worker_logger.warning("%s", text)
                parent.steps.remove(step)
                messenger.call("left_out")  # the step may have handled unknown tasks, so the worker now keeps them

    def describe(self, step: Any, problem: Unsupported) -> str:
        return f"{self.name.lower()} bootstep {step.name}: {problem}"


def steps_info(worker: Any) -> dict[str, Any]:
    """What the app's steps, and Celery's pool if it runs the tasks, add to `inspect stats`."""
    pool = {"pool": worker.pool.info} if worker.runner.uses_celery_pool else {}
    return {**pool, **worker.blueprint.info(worker), **worker.consumer.blueprint.info(worker.consumer)}


def is_builtin(cls: type) -> bool:
    return cls.__module__.startswith("celery.worker.")


def overrides(step: Any, method: str) -> bool:
    return getattr(type(step), method, None) not in (None, getattr(bootsteps.StartStopStep, method))
