"""`pytest --celeriac`. pytest loads this wherever celeriac is installed, so without its options it imports nothing."""

from __future__ import annotations

import mmap
import os
import sys
from contextlib import ExitStack
from typing import Any

import pytest


def pytest_addoption(parser: Any) -> None:
    parser.addoption("--celeriac", action="store_true", help="let Celery's fixtures start celeriac's worker")
    parser.addoption("--celeriac-interrupt", action="store_true", help="interrupt resumable tasks after each item")


@pytest.hookimpl(trylast=True)
def pytest_configure(config: Any) -> None:
    if config.getoption("celeriac_interrupt"):
        from .resumable.pytest_option import Interruptions

        config.pluginmanager.register(Interruptions(config))
    if config.getoption("celeriac"):
        config.pluginmanager.register(Switch(config))
    elif "CELERIAC_PROGRAM" in os.environ:
        config.pluginmanager.register(Reminder())


class Switch:
    """Makes Celery's fixtures start celeriac's worker. It counts them, because a suite without any proves nothing."""

    def __init__(self, config: Any) -> None:
        try:
            from celery.contrib.testing.worker import test_worker_starting

            from .coroutines import await_eager_tasks
            from .testing import memory
            from .testing.thread import in_place_of_celerys
        except (ImportError, SystemExit) as error:
            raise pytest.UsageError(f"--celeriac: {error}") from error
        stack = ExitStack()
        stack.enter_context(in_place_of_celerys())
        stack.callback(await_eager_tasks())
        config.add_cleanup(stack.close)
        # The folder for temporary files and the counter are created now, so that tests in forked processes share them.
        memory.root()
        self.started = memoryview(mmap.mmap(-1, 8)).cast("Q")
        test_worker_starting.connect(self.count)

    def count(self, **_: Any) -> None:
        self.started[0] += 1

    def pytest_sessionfinish(self, session: Any) -> None:
        """xdist passes this on to its controller."""
        getattr(session.config, "workeroutput", {})["celeriac"] = self.started[0]

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        self.started[0] += getattr(node, "workeroutput", {}).get("celeriac", 0)

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if count := self.started[0]:
            terminalreporter.write_line(f"celeriac: the tests started {count} worker{'s' * (count > 1)}")
        else:
            text = "celeriac: no test started a worker by a fixture or start_worker, so --celeriac had no effect"
            terminalreporter.write_line(text, yellow=True)


class Reminder:
    """Warns that `celeriac run pytest`, which sets `CELERIAC_PROGRAM`, does not test celeriac without `--celeriac`."""

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        text = "celeriac: without --celeriac, fixtures start Celery's worker, which ignores limits"
        config = terminalreporter.config
        has_other_processes = config.getoption("numprocesses", None) or config.pluginmanager.hasplugin("pytest_forked")
        if "celery.contrib.testing.worker" in sys.modules or has_other_processes:
            terminalreporter.write_line(text, yellow=True)
