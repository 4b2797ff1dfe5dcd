"""A worker whose process belongs to tests: it takes no signals, and never ends that process."""

from __future__ import annotations

import logging
from threading import Event
from typing import Any

from celery.worker import WorkController, strategy
from kombu.asynchronous import Hub

from .. import versions  # noqa: F401, since it refuses a Celery that is too old for the next imports
from ..main import state
from ..main.loop import Loop
from ..main.requests import Exit, Requests
from ..main.worker import Worker
from ..messenger import sockets
from . import memory


class EmbeddedRequests(Requests):
    def on_signal(self, name: str, arguments: dict[str, Any]) -> None:
        """Celery's test worker does not send `worker_shutdown`, whose receivers close what the next test needs."""
        if name != "worker_shutdown":
            super().on_signal(name, arguments)

    def on_log(self, level: int, logger: str, text: str, data: dict[str, Any], created: float) -> None:
        """Drops the info lines that Celery's test worker would not log, because tests compare their log records."""
        is_muted = logger == "celery.apps.worker" or (logger == strategy.logger.name and not self.worker.logs_received)
        if level > logging.INFO or not is_muted:
            super().on_log(level, logger, text, data, created)

    def on_steps(self, phase: str, arguments: dict[str, Any]) -> Any:
        answer = super().on_steps(phase, arguments)
        if phase == "ready":
            self.worker.note_log_level()
            self.worker.is_ready.set()
        return answer


class EmbeddedLoop(Loop):
    requests_class = EmbeddedRequests

    def take_process(self) -> None:
        """Installs no signal handlers, and keeps the test's process alive when the messenger ends."""
        self.link.outlive_messenger()

    def report(self) -> Any:
        report = super().report()
        memory.replace_in(report)  # an SQLite file replaces URLs in memory, which the messenger cannot reach
        # The messenger passes on records from INFO at least, because a test may lower the log level at any time.
        report["worker"]["log_through_app"] = min(logging.INFO, report["worker"]["log_through_app"])
        report["worker"]["pool_restarts"] = True
        # An unknown task does not wait, since no other worker will come that knows it.
        if report["conf"].get("celeriac_wait_for_unknown") is None:
            report["conf"]["celeriac_wait_for_unknown"] = 0
        return report

    def leave(self, end: Exit) -> None:
        """Does not end the process. The threads of running tasks go on, as with Celery."""


class EmbeddedWorker(Worker, WorkController):
    is_embedded = quiet = no_color = _custom_logging = True
    purge = logs_received = False
    failure: Any = None

    def __init__(self, *args: Any, **options: Any) -> None:
        state.install()  # makes `celery.worker.state` show the messenger's state
        # Tests may start several workers. `sockets.selected()` directs calls to the messenger of this one.
        self.sockets, self.is_ready = sockets.current(), Event()
        self.has_prefetch_option = options.get("prefetch_multiplier") is not None
        super().__init__(*args, **options)
        if self.runner.name == "spawn":
            raise ValueError("a new interpreter lacks the app of a test; use the pool prefork instead of spawn")
        memory.share(self)  # moves a broker and results in memory into an SQLite file

    def note_log_level(self) -> None:
        """Notes whether "Task received" is logged. Celery decides that only when it builds a task's strategy."""
        self.logs_received = strategy.logger.isEnabledFor(logging.INFO)

    def create_hub(self) -> Any:
        return Hub()

    def start(self) -> None:
        with self.sockets.selected():
            try:
                EmbeddedLoop(self).run()
            except SystemExit as end:
                self.failure = end.code
            finally:
                self.hub.close()

    def stop(self, in_sighandler: bool = False, exitcode: int | None = None) -> None:
        with self.sockets.selected():
            super().stop(in_sighandler, exitcode)

    def terminate(self, in_sighandler: bool = False) -> None:
        """A task of the pool `solo` finishes, as with Celery."""
        with self.sockets.selected():
            super().stop() if self.runner.name == "solo" else super().terminate()

    def reload(self, *args: Any, **options: Any) -> None:
        with self.sockets.selected():
            super().reload(*args, **options)
        self.note_log_level()

    def stats(self) -> dict[str, Any]:
        with self.sockets.selected():
            return super().stats()
