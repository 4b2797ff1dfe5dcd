"""How a task learns that it should stop, and how it returns to its queue."""

from __future__ import annotations

import json
import mmap
import socket
from contextlib import closing
from typing import Any, Protocol

from celery.exceptions import Ignore, Reject
from celery.utils.log import get_logger

from ..own_settings import own_setting

logger = get_logger("celery.app.trace")

HANDOVER, REVOKED = "handover", "revoked"
#: The default of `celeriac_handover_after`, in seconds.
HANDOVER_AFTER = 900


class Worker(Protocol):
    def ask(self, seconds: float, has_progress: bool) -> str | None:
        """Why the task should stop after a run of this length. `has_progress` says that the run has stored some."""

    def outcome(self, stop: str) -> Exception:
        """What a task that has stopped raises to Celery's tracer."""


class Stopped(Ignore):
    """The messenger settles the task (`answers.py`)."""

    def __init__(self, stop: str) -> None:
        super().__init__(stop)
        self.celeriac_stop = stop


class Messenger:
    """celeriac's worker (`crates/python/src/host/checkpoints.rs`)."""

    def __init__(self, address: str, task_id: str) -> None:
        self.address, self.task_id = address, task_id

    def ask(self, seconds: float, has_progress: bool) -> str | None:
        try:
            with closing(socket.socket(socket.AF_UNIX)) as link:
                link.settimeout(1)
                link.connect("\0" + self.address)
                link.sendall(json.dumps([self.task_id, seconds, has_progress]).encode() + b"\n")
                return link.recv(64).decode() or None
        except OSError:  # it is busy, or has ended
            return None

    def outcome(self, stop: str) -> Exception:
        return Stopped(stop)


class CeleryWorker:
    """Celery's worker. It requeues the message as it is, so a task stops only where that cannot lose it."""

    #: In the main process, whose task may be all that keeps the event loop from ending.
    has_signal = False
    #: A byte that forked processes see too. They wait for the end of the event loop: billiard writes a `Reject` in two
    #: parts, and a loop that ends between them loses it. The worker would then hang for 30 s, and hold the message.
    has_closed: Any = bytearray(1)

    def __init__(self, app: Any, request: Any) -> None:
        setting = own_setting(app, "celeriac_handover_after")
        setting = setting.total_seconds() if hasattr(setting, "total_seconds") else setting
        self.longest = float(HANDOVER_AFTER if setting is None else setting or 0)
        route = [(request.delivery_info or {}).get(name) for name in ("exchange", "routing_key")]
        temporary = (one for one in app.amqp.queues.consume_from.values() if one.auto_delete or one.exclusive)
        is_temporary = any(one.name == route[1] or one.exchange and one.exchange.name == route[0] for one in temporary)
        with app.connection_for_read() as connection:
            is_redis = connection.transport.driver_type == "redis"
        obstacles = {
            # Other brokers keep a message's age or count its deliveries, and an unseen policy may drop it for that.
            "Celery's worker hands tasks over only on Redis": not is_redis,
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

    @classmethod
    def on_shutdown(cls, **_: Any) -> None:
        cls.has_signal = True

    def ask(self, seconds: float, has_progress: bool) -> str | None:
        if not (self.has_signal or self.has_closed[0] or 0 < self.longest <= seconds):
            return None
        if self.obstacle and not self.has_warned:
            self.has_warned = True
            logger.warning("Task %s is not handed over, because %s", self.label, self.obstacle)
        return None if self.obstacle else HANDOVER

    def outcome(self, stop: str) -> Exception:
        error: Exception = Reject("it continues from its checkpoint", requeue=True)
        return error


def worker_of(app: Any, request: Any) -> Worker:
    address = getattr(app, "celeriac_checkpoints", None)
    return Messenger(address, str(request.id)) if address else CeleryWorker(app, request)
