"""`pytest --celeriac-interrupt`, for the plugins of both wheels."""

from __future__ import annotations

import mmap
from contextlib import ExitStack
from typing import Any

import pytest

from .interruptions import everywhere


class Interruptions:
    """It counts them, because a suite without any proves nothing."""

    def __init__(self, config: Any) -> None:
        # Forked tests and workers share it.
        self.counts = memoryview(mmap.mmap(-1, 8)).cast("Q")
        stack = ExitStack()
        stack.enter_context(everywhere(self.count))
        config.add_cleanup(stack.close)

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
