"""A *runner* runs the tasks of one kind of pool. Here are the base classes of all runners."""

from __future__ import annotations

import os
from typing import Any

from celery import signals
from celery._state import _set_task_join_will_block
from celery.app import trace
from celery.app.task import Task
from celery.utils.imports import symbol_by_name
from celery.utils.log import worker_logger
from celery.worker.request import Request

from .. import coroutines, fast, guards, versions, wire
from ..messenger.live_stacks import REPORTER
from ..steps import proxies
from ..system.processes import Processes

#: Only a name, because importing the module creates its logger (`logs.py`).
DEFAULT_STRATEGY = "celery.worker.strategy:default"
#: The most tasks that a warning names.
MAX_NAMES = 10


class Runner:
    #: Whether the messenger sends tasks to the main process, for one of Celery's pool classes.
    uses_celery_pool = False

    def __init__(self, worker: Any, name: str) -> None:
        self.worker = worker
        self.app = worker.app
        self.name = name
        #: What the app sees as `worker.pool`.
        self.pool: Any = proxies.Pool(worker)
        _set_task_join_will_block(worker.pool_cls.task_join_will_block)

    def shape(self) -> tuple[int, int]:
        """How many processes run tasks, and how many each one runs at once."""
        return 1, self.worker.concurrency

    def start(self, processes: Processes) -> None:
        """Starts the pool. The worker is set up by then, but its steps have not started."""

    def wait_for(self, call: Any) -> bool:
        """Awaits a coroutine on the pool's loop. Without one: false, so this thread runs it. Green pools raise."""
        return coroutines.refuse_if_green(self.worker.pool_cls, call)

    def prepare_coroutines(self) -> None:
        coroutines.prepare(self.app, awaits_all=self.name == "asyncio")

    def warn_of_coroutines(self) -> None:
        is_green = self.name in ("gevent", "eventlet")
        if is_green and (tasks := list(filter(coroutines.is_coroutine_task, self.app.tasks.values()))):
            worker_logger.warning("The pool %s cannot run these async def tasks: %s", self.name, names_of(tasks))

    def update_tasks(self) -> None:
        """Builds the tracers, at the start and when the app has changed its tasks."""
        for name, task in self.app.tasks.items():
            task.__trace__ = trace.build_tracer(name, task, self.app.loader, self.worker.hostname, app=self.app)

    def add_child(self, index: int, fds: list[int]) -> int:
        """Lets a process take tasks from the messenger, and returns its pid. It owns `fds`: a socket and a page."""
        raise NotImplementedError

    def run_waiting(self) -> None:
        """Runs the tasks that need the main thread."""

    def quiet(self) -> None:
        """The worker begins to shut down."""

    def close(self) -> None:
        """The worker has ended."""

    def has_abandoned_tasks(self) -> bool:
        """Whether threads still run tasks after a cold shutdown."""
        return False


class InMainProcess(Runner):
    """The main process is the only child of the pool."""

    packets: wire.Packets | None = None

    def add_child(self, index: int, fds: list[int]) -> int:
        socket, page = fds
        self.packets = packets = wire.Packets(socket)
        os.register_at_fork(after_in_child=packets.close)
        guards.install(self.app, packets)  # patches of Celery for safety; `fast` has those for speed
        # In a test process, fast paths would outlast the worker, and bypass the mocks of later tests.
        if not self.worker.is_embedded:
            fast.install(self.app, packets)
        self.take_jobs(packets, page)
        REPORTER.start()  # a thread that tells the messenger the stacks of running tasks
        packets.send(("up", os.getpid()))
        return os.getpid()

    def take_jobs(self, packets: wire.Packets, page: int) -> None:
        """Arranges that jobs are read and run from now on."""
        raise NotImplementedError

    def send_process_init(self) -> None:
        signals.worker_process_init.send(sender=self.worker.hostname if versions.IS_5_7 else None)


def names_of(tasks: list[Any]) -> str:
    names = sorted(task.name for task in tasks)
    return ", ".join(names[:MAX_NAMES]) + (f" and {len(names) - MAX_NAMES} more" if len(names) > MAX_NAMES else "")


def has_own_strategy(task: Any) -> bool:
    is_default = task.Strategy == DEFAULT_STRATEGY or symbol_by_name(task.Strategy) is symbol_by_name(DEFAULT_STRATEGY)
    return not is_default or type(task).start_strategy is not Task.start_strategy


def needs_celery_pool(task: Any) -> bool:
    """Whether the task has its own `Request` or `Strategy`, which work only with Celery's pool classes."""
    task = task._get_current_object() if hasattr(task, "_get_current_object") else task
    return has_own_strategy(task) or symbol_by_name(task.Request) is not Request
