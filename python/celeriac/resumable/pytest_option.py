"""`pytest --celeriac-interrupt`, for the plugins of both wheels.

It interrupts every call of a resumable task at each checkpoint, and calls its function again in the same place. The
caller therefore gets the outcome as usual, whether it is a test, an eager call or a worker.
"""

from __future__ import annotations

import mmap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial, update_wrapper
from inspect import iscoroutine
from typing import Any

import pytest
from celery._state import _get_active_apps

from .observers import hide_handovers
from .run import CURRENT, WITHIN_LOOPS, Run
from .stored_run import is_of_task
from .task import INTERRUPTERS, Resumable, perform
from .workers import HANDOVER


class Interruptions:
    """The pytest plugin. It counts the interruptions, because a suite without any proves nothing."""

    def __init__(self, config: Any) -> None:
        # One counter in shared memory, so that forked tests and workers add to it.
        self.counts = memoryview(mmap.mmap(-1, 8)).cast("Q")
        INTERRUPTERS.append(self)  # `task.py` now passes each new task to `adopt`, and each run to `call`
        for app in list(_get_active_apps()):
            for task in list(app._tasks.values()):
                if isinstance(task, Resumable):
                    self.adopt(task)
        config.add_cleanup(partial(INTERRUPTERS.remove, self))

    def adopt(self, task: Any) -> None:
        name = "_orig_run" if hasattr(task, "_orig_run") else "run"  # Celery's `autoretry_for` moves the function there
        setattr(task, name, update_wrapper(function := Function(getattr(task, name)), getattr(task, name)))
        vars(function)["celeriac_app"] = task.app

    def call(self, run: Run, call: Any) -> Any:
        hide_handovers()  # from Sentry and OpenTelemetry, which would record each one as an error
        return Repeated(run, call, self.count).outcome()

    def count(self) -> None:
        self.counts[0] += 1

    def pytest_sessionfinish(self, session: Any) -> None:
        """xdist passes this on to its controller."""
        getattr(session.config, "workeroutput", {})["celeriac_interruptions"] = self.counts[0]

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        self.counts[0] += getattr(node, "workeroutput", {}).get("celeriac_interruptions", 0)

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if count := self.counts[0]:
            terminalreporter.write_line(f"celeriac: resumable tasks were interrupted {count} time{'s' * (count > 1)}")
        else:
            text = "celeriac: no resumable task finished a step or item, so --celeriac-interrupt had no effect"
            terminalreporter.write_line(text, yellow=True)


class Function(partial):  # type: ignore[type-arg]
    """Lets a test call `task.run()` directly, by giving it a `Run`. As a `partial`, it stays a coroutine function."""

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        call = partial(self.func, *self.args, *args, **self.keywords, **kwargs)
        return call() if CURRENT.get(None) or not INTERRUPTERS else perform(Run(vars(self)["celeriac_app"]), call)


class Repeated:
    """One call, which is repeated after each interruption. The run's own reasons to stop, such as a revoke, win."""

    def __init__(self, run: Run, call: Any, on_interruption: Callable[[], None]) -> None:
        self.run, self.function, self.on_interruption = run, call.func, on_interruption
        self.arguments = call.args, call.keywords
        self.is_interrupted = False
        self.checkpoint, self.async_checkpoint = run.checkpoint, run.async_checkpoint
        # A fast loop has a checkpoint only every `pause` seconds, so 0 gives it one for each item.
        vars(run).update(pause=0.0, checkpoint=self.on_checkpoint, async_checkpoint=self.on_async_checkpoint)

    def outcome(self) -> Any:
        while True:
            with self.attempt():
                value = self.call()
            if not self.goes_on():
                return self.awaited(value) if iscoroutine(value) else value

    async def awaited(self, coroutine: Any) -> Any:
        while True:
            with self.attempt():
                value = await (coroutine or self.call())
            if not self.goes_on():
                return value
            coroutine = None

    def call(self) -> Any:
        args, kwargs = copied(self.arguments)
        return self.function(*args, **kwargs)

    @contextmanager
    def attempt(self) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            if not self.is_interrupted or is_of_task(error):  # swallows only the interruption's own exception
                raise

    def goes_on(self) -> bool:
        if not self.is_interrupted:
            return False
        self.is_interrupted = False
        self.run.rewind()  # the function starts at its first line again, with the checkpoints so far
        self.run.restore(self.run.record)
        WITHIN_LOOPS.set(())  # no loop is open any more
        self.on_interruption()
        return True

    def on_checkpoint(self, is_end: bool = False) -> None:
        self.checkpoint(is_end)
        self.interrupt(is_end)

    async def on_async_checkpoint(self, is_end: bool = False) -> None:
        await self.async_checkpoint(is_end)
        self.interrupt(is_end)

    def interrupt(self, is_end: bool) -> None:
        run = self.run
        # As on a worker: only before a step or item, after progress, with no step running and no uncommitted writes.
        if not is_end and run.has_advanced and run.is_idle() and not run.transactions.uncommitted.holds_back():
            self.is_interrupted, run.stop = True, HANDOVER
        run.raise_if_stopped()


def copied(value: Any) -> Any:
    """Copies containers, as each run would decode them anew from the message. Other objects, such as mocks, stay."""
    if type(value) is dict:
        return {key: copied(part) for key, part in value.items()}
    return type(value)(map(copied, value)) if type(value) in (list, tuple, set) else value
