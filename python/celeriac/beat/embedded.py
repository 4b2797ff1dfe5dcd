"""`worker -B`: runs the scheduler in a process of its own, beside those of the pool."""

from __future__ import annotations

import os
import signal
import sys
import time
from typing import Any

from billiard.context import ForkProcess

from .. import process
from ..messenger import link
from ..messenger.program import name_program
from ..system import green
from ..system.processes import Processes

#: Seconds that the process may take to release the leader's lease and to write its schedule.
STOP_TIMEOUT = 3
#: Seconds before a process that has failed starts again.
FIRST_PAUSE, LONGEST_PAUSE = 1, 30


class Beat:
    """Keeps the process running until it is stopped."""

    def __init__(self, worker: Any, processes: Processes) -> None:
        self.worker = worker
        self.processes = processes
        self.pause = 0
        self.pid: int | None = None
        self.is_wanted = True
        self.parent = os.getpid()
        self.options = link.current().options

    def start(self) -> None:
        # `let_go` makes the new process close the descriptors by which this one watches its other children.
        pid: int = process.forked(ForkProcess(target=self.run, name="Beat"), self.processes.let_go)
        self.pid = pid
        self.processes.watch(pid, self.on_exit)

    def on_exit(self, _pid: int, code: int) -> None:
        self.pid = None
        self.pause = min(max(FIRST_PAUSE, 2 * self.pause), LONGEST_PAUSE)
        if self.is_wanted and code != 0:  # otherwise an operator has stopped it
            self.start()

    def stop(self) -> None:
        self.is_wanted = False
        if self.pid is not None:
            os.kill(self.pid, signal.SIGTERM)
            self.processes.wait(self.pid, STOP_TIMEOUT)

    def run(self) -> None:
        """Runs in the new process."""
        process.die_with(self.parent)
        green.leave_greenlets(self.worker.runner.name)  # those of gevent or eventlet survive the fork
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
        time.sleep(self.pause)
        from .service import Service

        name_program(self.options)  # tells this process which `celeriac` to start as its messenger
        worker = self.worker
        service = Service(worker.app, schedule_filename=worker.schedule_filename, scheduler_cls=worker.scheduler)
        service.embedding = {"is_embedded": True, "metrics_socket": self.options.get("beat_metrics")}
        service.remote_control = False  # the worker answers commands of remote control
        service.start(embedded_process=True)
