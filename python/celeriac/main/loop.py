"""The life of the main process: it reports the app, runs kombu's event loop and the messenger's requests, and ends."""

from __future__ import annotations

import atexit
import os
import sys
from contextlib import suppress
from typing import Any

from celery import signals
from celery.utils.log import worker_logger

from .. import coroutines, guards, process
from ..compat import preloaded
from ..compat.own_settings import own_flag
from ..messenger import link
from ..messenger.live_stacks import REPORTER
from ..messenger.program import find_program
from ..report import report
from ..report.settings import fetch_policy
from . import process_signals, state
from .requests import Exit, Requests

#: The most requests that are handled before timers, sockets and the tasks of the pool `solo` get their turn.
BATCH = 256


class Loop:
    requests_class = Requests

    def __init__(self, worker: Any) -> None:
        self.worker = worker
        self.link = link.current()
        self.requests = self.requests_class(worker, self.link)
        shows_stacks = own_flag(worker.app, "celeriac_live_stacks", True)
        REPORTER.stop()  # the thread that reports live stacks may still serve an earlier worker of a test
        REPORTER.address = self.link.options.get("stacks") if shows_stacks else None
        # The addresses of the messenger's sockets for failed writes and for checkpoints. Children inherit them.
        worker.app.celeriac_writes = self.link.options.get("writes")
        worker.app.celeriac_checkpoints = self.link.options.get("checkpoints")
        self.requests.hooks.callback(setattr, worker.app, "celeriac_checkpoints", None)

    def run(self) -> None:
        """Returns when the worker has ended, with its `exitcode` set. A restart does not return."""
        try:
            with coroutines.serving(self.worker.runner.wait_for):  # offers each coroutine to the pool's runner
                end = self.serve() if self.set_up() else Exit(self.worker.exitcode)
        finally:
            self.worker.runner.close()
            self.requests.processes.kill_all()
            REPORTER.stop()
            state.detach()  # resets the shutdown flags of `celery.worker.state`
            self.link.end()
            self.requests.hooks.close()  # an `ExitStack` that undoes the worker's changes to the process
        self.worker.exitcode = end.code
        self.worker.on_close()
        if end.restart or self.worker.runner.has_abandoned_tasks():
            self.leave(end)

    def set_up(self) -> bool:
        """Does what Celery does before its steps start, and reports the app. Returns whether that succeeded.

        The *policy*, which the messenger derives from the settings, says which cures are on.
        """
        worker = self.worker
        # The messenger writes the pidfile.
        pidfile, worker.pidfile = worker.pidfile, None
        try:
            worker.on_start()
            worker.pidfile = pidfile
            preloaded.before_pool()  # imports the modules that Celery would have by now
            if worker.runner.uses_celery_pool:  # it forks at once, so the handlers and the policy must come first
                self.take_process()
                fetch_policy(worker.app, self.link)
            worker.runner.prepare_coroutines()
            worker.runner.warn_of_coroutines()
            guards.follow_failover(worker.app)  # connections leave a Redis primary that is demoted
            worker.runner.start(self.requests.processes)
            worker.consumer.update_strategies()
            if not worker.runner.uses_celery_pool:
                fetch_policy(worker.app, self.link)
                self.take_process()
            guards.follow_sentinel(worker.app)  # connections leave a silent primary that Sentinel has replaced
            self.link.send(("ready", self.report()))
        except Exception as error:
            worker_logger.critical("Unrecoverable error: %r", error, exc_info=True)
            link.report_failure(1, repr(error))  # 1 is the exit code
            worker.exitcode = 1
            signals.worker_shutdown.send(sender=worker)
            return False
        if self.link.options.get("detach"):
            process.leave_terminal()
        return True

    def take_process(self) -> None:
        """Installs the worker's signal handlers, until its end."""
        self.requests.hooks.callback(process_signals.restore)
        process_signals.install(self.worker)
        process.show_stacks_when_asked()

    def report(self) -> Any:
        return report(self.worker, self.worker.report_notes)

    def serve(self) -> Exit:
        phases, runner = self.requests.phases, self.worker.runner
        self.worker.hub.add_reader(self.link.fileno(), lambda: None)  # a request only has to wake the loop
        try:
            while True:
                phases.turn()  # one round of the event loop: due timers, then sockets
                for _ in range(BATCH):
                    if not self.link.has_message():
                        break
                    if end := self.requests.handle_next():
                        return end
                with phases.guarded():  # handles what the app raises as Celery's worker does
                    runner.run_waiting()
        finally:
            self.worker.hub.remove(self.link.fileno())

    def leave(self, end: Exit) -> None:
        """Replaces or ends this process. The interpreter itself would wait for threads that still run tasks."""
        atexit._run_exitfuncs()
        for stream in (sys.__stdout__, sys.__stderr__):
            with suppress(AttributeError, OSError, ValueError):
                stream.flush()  # type: ignore[union-attr]
        if not end.restart:
            os._exit(end.code)
        if restart := self.link.options.get("restart"):  # the command `celeriac` has started this process
            os.chdir(restart["folder"])
            os.execve(restart["command"][0], restart["command"], self.link.environment)
        # `sys.argv` lacks the interpreter's options and `-m`; Python 3.9 has nothing better.
        command = [sys.executable, *getattr(sys, "orig_argv", ["", *sys.argv])[1:]]
        package, entries = link.package_path(), os.environ.get("PYTHONPATH", "").split(":")
        if package in entries and not os.path.exists(package):
            # A cleaner of temporary files has removed the package of `celeriac run`, so Celery's worker would start.
            os.environ["PYTHONPATH"] = ":".join(one for one in entries if one not in (package, f"{package}/fallback"))
            command = [find_program(), "run", *command]
        os.execvp(command[0], command)
