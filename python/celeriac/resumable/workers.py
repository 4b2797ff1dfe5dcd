"""What a resumable task needs of celeriac's or Celery's worker: when to stop, how to requeue, and how to warn."""

from __future__ import annotations

import json
import mmap
import socket
import struct
import threading
from contextlib import closing, suppress
from typing import Any, ClassVar, Protocol

from celery.exceptions import Ignore, Reject

from ..compat.brokers import described
from ..compat.own_settings import own_setting
from .run import logger

HANDOVER, REVOKED = "handover", "revoked"
#: The default of `celeriac_handover_after`, in seconds.
HANDOVER_AFTER = 900
#: The most characters of a warning.
MAX_WARNING = 1000
#: A hard and a soft time limit; 0 is none.
LIMITS = struct.Struct("dd")


class Worker(Protocol):
    def ask(self, seconds: float, has_progress: bool) -> str | None:
        """Why the task should stop after a run of this length. `has_progress` says that the run has stored some."""

    def outcome(self, stop: str) -> Exception:
        """What a task that has stopped raises to Celery's tracer."""

    def report(self, text: str) -> None:
        """Brings a warning to the monitor, if the worker sends task events."""


class Stopped(Ignore):
    """Ends a stopped task without a result. `answers.py` passes `celeriac_stop` to the messenger, which settles it."""

    def __init__(self, stop: str) -> None:
        super().__init__(stop)
        self.celeriac_stop = stop


class Messenger:
    """celeriac's worker (`crates/python/src/host/checkpoints.rs`)."""

    def __init__(self, address: str, task_id: str) -> None:
        self.address, self.task_id = address, task_id

    def ask(self, seconds: float, has_progress: bool) -> str | None:
        return self.send(seconds, has_progress)

    def report(self, text: str) -> None:
        self.send(sendable(text))

    def send(self, *parts: Any) -> str | None:
        try:
            with closing(socket.socket(socket.AF_UNIX)) as link:
                link.settimeout(1)
                link.connect("\0" + self.address)  # an abstract socket
                link.sendall(json.dumps([self.task_id, *parts]).encode() + b"\n")
                return link.recv(64).decode() or None  # the reason to stop, if any
        except OSError:  # it is busy, or has ended
            return None

    def outcome(self, stop: str) -> Exception:
        return Stopped(stop)


class CeleryWorker:
    """Celery's worker. It requeues the message as it is, so a task stops only where that cannot lose it."""

    #: Set at a shutdown. A task in the main process may block the event loop, so it cannot wait for `has_closed`.
    has_signal = False
    #: A shared byte, set when the event loop has ended. Forked tasks stop only then: billiard writes a `Reject` in two
    #: parts, and a loop that ends between them loses it. The worker would then hang for 30 s, and hold the message.
    has_closed: Any = bytearray(1)
    #: Celery's worker object, or `None` in a process that was spawned.
    worker: Any = None
    #: The tasks' own time limits, as the main process applies them.
    limits: ClassVar[dict[str, mmap.mmap]] = {}

    def __init__(self, app: Any, request: Any) -> None:
        self.app, self.request, self.task = app, request, app.tasks.get(request.get("task"), app.Task)
        self.limit = self.time_limit()
        setting = own_setting(app, "celeriac_handover_after")
        setting = setting.total_seconds() if hasattr(setting, "total_seconds") else setting
        self.longest = float(HANDOVER_AFTER if setting is None else setting or 0)
        # The message's exchange or its routing key may lead to a queue that is deleted with its workers.
        exchange, key = [(request.delivery_info or {}).get(name) for name in ("exchange", "routing_key")]
        temporary = (one for one in app.amqp.queues.consume_from.values() if one.auto_delete or one.exclusive)
        is_temporary = any(one.name == key or one.exchange and one.exchange.name == exchange for one in temporary)
        with app.connection_for_read() as connection:
            requeues = described(connection).requeues_as_new
        obstacles = {
            # Other brokers keep a message's age or count its deliveries, and an unseen policy may drop it for that.
            "Celery's worker hands tasks over only on Redis and PostgreSQL": not requeues,
            "it could expire in its queue": request.expires,
            "its queue ends with its workers": is_temporary,
        }
        self.obstacle = next((reason for reason, applies in obstacles.items() if applies), None)
        self.label, self.has_warned = f"{request.get('task')}[{request.id}]", False

    @classmethod
    def on_start(cls, worker: Any) -> None:
        def on_close() -> None:
            cls.has_closed[0] = 1
            inner()

        cls.has_signal, cls.has_closed = False, mmap.mmap(-1, 1)
        inner, worker.on_close = worker.on_close, on_close
        tasks = (task for task in worker.app.tasks.values() if getattr(task, "resumable", False) is True)
        cls.worker, cls.limits = worker, {task.name: share_limits(task) for task in tasks}

    @classmethod
    def on_shutdown(cls, **_: Any) -> None:
        cls.has_signal = True

    def time_limit(self) -> float:
        """The first limit that the pool enforces, or 0 (`celery/worker/request.py`, `execute_using_pool`)."""
        pool = {cls.__module__ for cls in type(getattr(self.worker, "pool", None)).__mro__}
        if pool & {f"celery.concurrency.{name}" for name in ("solo", "thread", "eventlet")}:
            return 0
        shared, conf = self.limits.get(self.task.name), self.app.conf
        of_task = LIMITS.unpack(shared) if shared else limits_of(self.task)
        of_worker = limits_of(self.worker) if self.worker else (conf.task_time_limit, conf.task_soft_time_limit)
        sources = self.request.timelimit or (0, 0), of_task, of_worker  # each is (hard, soft)
        # The request's limit comes before the task's and the worker's. gevent has no soft limit, and 0 means none.
        hard, soft = (next((float(one[kind]) for one in sources if one[kind]), 0) for kind in (0, 1))
        return hard if "celery.concurrency.gevent" in pool else min(hard or soft, soft or hard)

    def ask(self, seconds: float, has_progress: bool) -> str | None:
        # It hands over at a shutdown, at half of the time limit, and after `longest` seconds, unless that is 0.
        is_ending, is_near_limit = self.has_signal or self.has_closed[0], 0 < self.limit / 2 <= seconds
        if not (is_ending or is_near_limit or 0 < self.longest <= seconds):
            return None
        obstacle = self.obstacle or (None if is_ending or self.longest else "celeriac_handover_after is 0")
        if obstacle and not self.has_warned:
            self.has_warned = True
            when = f" before its time limit of {self.limit:g} s" if self.limit and not is_ending else ""
            logger.warning("Task %s is not handed over%s, because %s", self.label, when, obstacle)
        return None if obstacle else HANDOVER

    def report(self, text: str) -> None:
        def send() -> None:
            try:
                with self.app.connection_for_write() as connection:
                    events = self.app.events.Dispatcher(connection, self.request.hostname, buffer_while_offline=False)
                    events.send("celeriac-warning", uuid=self.request.id, text=sendable(text))
            except Exception as error:
                logger.warning("Cannot send the warning of %s to monitors: %r", self.label, error)

        if self.task.send_events and getattr(self.worker, "task_events", self.app.conf.worker_send_task_events):
            # A broker that blocks publishers must not hold the task up.
            thread = threading.Thread(target=send, daemon=True)
            thread.start()
            thread.join(2)

    def outcome(self, stop: str) -> Exception:
        error: Exception = Reject("it continues from its checkpoint", requeue=True)
        return error


def limits_of(owner: Any) -> tuple[float, float]:
    return float(owner.time_limit or 0), float(owner.soft_time_limit or 0)


def share_limits(task: Any) -> mmap.mmap:
    """Shares the task's limits with forks. A change by remote control counts from the consumer's next start."""

    def start_strategy(*args: Any, **kwargs: Any) -> Any:
        with suppress(TypeError, ValueError):  # remote control sets any value
            shared[:] = LIMITS.pack(*limits_of(task))
        return inner(*args, **kwargs)

    shared = mmap.mmap(-1, LIMITS.size)
    inner, task.start_strategy = task.start_strategy, start_strategy
    return shared


def sendable(text: str) -> str:
    return text[:MAX_WARNING].encode(errors="replace").decode()


def worker_of(app: Any, request: Any) -> Worker:
    address = getattr(app, "celeriac_checkpoints", None)
    return Messenger(address, str(request.id)) if address else CeleryWorker(app, request)
