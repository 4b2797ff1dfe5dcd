"""Celery's blueprint with the app's steps only. The parent does the work of Celery's own steps."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NoReturn

from celery import bootsteps
from celery.utils.log import worker_logger

EARLY_THREAD = (
    "it starts a thread in __init__ or create. Its later methods run in another process and cannot reach that thread: "
    "start it in start()"
)


class Unsupported(AttributeError):
    """The app uses a part of Celery's worker that has no Python object here."""


class Missing:
    """An attribute of Celery's that cannot work here. Setting it fails too, because it would have no effect."""

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = f"{owner.__name__.lower()}.{name}"

    def __get__(self, instance: Any, owner: type | None = None) -> NoReturn:
        raise Unsupported(f"{self.name} does not exist in celeriac")

    def __set__(self, instance: Any, value: Any) -> NoReturn:
        self.__get__(instance)


class Blueprint(bootsteps.Blueprint):
    """The steps are created in the zygote, so that children inherit their effects, and started in the service."""

    #: Whether a step that turns out to be unsupported at its start is left out (`--ignore-unsupported`).
    ignores_unsupported = False

    def apply(self, parent: Any, **options: Any) -> Blueprint:
        """Creates the steps in the order of their requirements. `refused` names those that cannot run."""
        self.refused: list[str] = []
        self.order: list[Any] = []
        self.steps = self.claim_steps()
        for cls in self._finalize_steps(self.steps):
            if is_builtin(cls):
                continue
            with self.creating(cls):
                check_bases(cls)
                self.steps[cls.name] = cls(parent, **options)
                self.order.append(self.steps[cls.name])
        for step in self.order:
            with self.creating(step):
                step.include(parent)
        return self

    @contextmanager
    def creating(self, step: Any) -> Iterator[None]:
        """Notes a step that cannot run, and warns of one that starts a thread, which does not survive a fork."""
        threads = set(threading.enumerate())
        try:
            yield
        except Unsupported as error:
            self.refused.append(self.describe(step, error))
        if set(threading.enumerate()) - threads:
            worker_logger.warning("%s", self.describe(step, EARLY_THREAD))

    def start(self, parent: Any) -> None:
        self.state, self.started = bootsteps.RUN, 0
        for step in list(parent.steps):
            self._debug("Starting %s", step.alias)
            try:
                step.start(parent)
                self.started += 1
            except Unsupported as error:
                text = f"this does not run here: {self.describe(step, error)}"
                if not self.ignores_unsupported:
                    raise Unsupported(f"{text}; leave it out by --ignore-unsupported") from error
                worker_logger.warning("%s", text)
                parent.steps.remove(step)

    def describe(self, step: Any, problem: Unsupported | str) -> str:
        return f"{self.name.lower()} bootstep {step.name}: {problem}"


def is_builtin(cls: type) -> bool:
    return cls.__module__.startswith("celery.worker.")


def check_bases(cls: type) -> None:
    """A subclass of a built-in step would do the work of the parent a second time."""
    for base in filter(is_builtin, cls.__mro__):
        raise Unsupported(f"it extends Celery's step {base.__name__}")
