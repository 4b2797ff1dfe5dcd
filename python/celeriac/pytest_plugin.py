"""`pytest --celeriac`. pytest loads this wherever celeriac is installed, so without the option it imports nothing."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack
from typing import Any

import pytest


def pytest_addoption(parser: Any) -> None:
    parser.addoption("--celeriac", action="store_true", help="let Celery's fixtures start celeriac's worker")


@pytest.hookimpl(trylast=True)
def pytest_configure(config: Any) -> None:
    if config.getoption("celeriac"):
        config.pluginmanager.register(Switch(config))
    elif "CELERIAC_PROGRAM" in os.environ:
        config.pluginmanager.register(Reminder())


class Switch:
    """It counts the workers, because a suite without any proves nothing."""

    def __init__(self, config: Any) -> None:
        try:
            from celery.contrib.testing.worker import test_worker_starting

            from .testing.thread import in_place_of_celerys
        except (ImportError, SystemExit) as error:
            raise pytest.UsageError(f"--celeriac: {error}") from error
        stack = ExitStack()
        stack.enter_context(in_place_of_celerys())
        config.add_cleanup(stack.close)
        # xdist passes this on to its controller.
        self.output = getattr(config, "workeroutput", {})
        self.output["celeriac"] = 0
        test_worker_starting.connect(self.count)

    def count(self, **_: Any) -> None:
        self.output["celeriac"] += 1

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node: Any) -> None:
        self.output["celeriac"] += getattr(node, "workeroutput", {}).get("celeriac", 0)

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        if count := self.output["celeriac"]:
            terminalreporter.write_line(f"celeriac: the tests started {count} worker{'s' * (count > 1)}")
        else:
            terminalreporter.write_line("celeriac: no test started a worker, so none ran on celeriac", yellow=True)


class Reminder:
    """`celeriac run pytest` looks as if it tested celeriac."""

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        text = "celeriac: without --celeriac, fixtures start Celery's worker, which ignores limits"
        if "celery.contrib.testing.worker" in sys.modules or terminalreporter.config.getoption("numprocesses", None):
            terminalreporter.write_line(text, yellow=True)
