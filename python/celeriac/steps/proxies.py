"""The parts of Celery's worker that bootsteps use. They have Celery's interfaces, and the messenger has their state."""

from __future__ import annotations

import sys
from typing import Any

from celery import current_app

from .. import messenger
from ..messenger.carried import pack_each
from .blueprint import Missing


class Pool:
    """`worker.pool` (`celery/concurrency/base.py`)."""

    apply_async, terminate_job, _pool = Missing(), Missing(), Missing()  # any use of a `Missing` raises an error

    def __init__(self, worker: Any) -> None:
        self.app = worker.app
        self.limit = worker.min_concurrency or worker.concurrency
        self.is_green = worker.pool_cls.is_green

    @property
    def info(self) -> Any:
        return messenger.call("stats")["pool"] if messenger.is_connected() else {"max-concurrency": self.limit}

    @property
    def num_processes(self) -> Any:
        return self.info["max-concurrency"]

    def grow(self, n: int = 1) -> None:
        messenger.call("pool_grow", n=n)

    def shrink(self, n: int = 1) -> None:
        messenger.call("pool_shrink", n=n)

    def restart(self) -> None:
        messenger.call("pool_restart")


class Autoscaler:
    """`worker.autoscaler` (`celery/worker/autoscale.py`)."""

    scale_up, scale_down, maybe_scale = Missing(), Missing(), Missing()
    max_concurrency = property(lambda self: self.info()["max"])
    min_concurrency = property(lambda self: self.info()["min"])
    processes = property(lambda self: self.info()["current"])
    qty = property(lambda self: self.info()["qty"])

    def info(self) -> Any:
        return messenger.call("stats")["autoscaler"]

    def update(self, max: int | None = None, min: int | None = None) -> tuple[int, int]:
        messenger.call("autoscale", max=max, min=min)
        return self.max_concurrency, self.min_concurrency


class QoS:
    """`consumer.qos` (`kombu/common.py`). A change takes effect at once."""

    def __init__(self, value: int) -> None:
        self.value = self.prev = value

    def set(self, pcount: int) -> int:
        messenger.call("prefetch", count=pcount)
        self.value = self.prev = pcount
        return pcount

    def update(self) -> int:
        return self.set(self.value)

    def increment_eventually(self, n: int = 1) -> int:
        return self.value and self.set(self.value + max(n, 0))  # 0 means no limit, and stays

    def decrement_eventually(self, n: int = 1) -> int:
        return self.value and self.set(max(self.value - n, 1))


class EventDispatcher:
    """`consumer.event_dispatcher` (`celery/events/dispatcher.py`). Events get the clock and the pid of the worker."""

    enabled = True

    def __init__(self, app: Any, hostname: str) -> None:
        self.app, self.hostname = app, hostname

    def send(self, type: str, **fields: Any) -> None:
        for option in ("blind", "utcoffset", "retry", "retry_policy", "Event"):
            fields.pop(option, None)
        messenger.call("event", type=type, fields=pack_each(fields, current_app.conf.event_serializer))

    def flush(self, errors: bool = True, groups: bool = True) -> None:
        """The messenger sends events without being asked."""


class Heart:
    """`consumer.heart` (`celery/worker/heartbeat.py`)."""

    start, stop = Missing(), Missing()

    def __init__(self, eventer: EventDispatcher, interval: float | None) -> None:
        self.eventer, self.app, self.hostname = eventer, eventer.app, eventer.hostname
        self.interval = float(interval or 2.0)

    @property  # type: ignore[misc]
    def __class__(self) -> Any:
        """`isinstance` takes it for Celery's class too."""
        return getattr(sys.modules.get("celery.worker.heartbeat"), "Heart", Heart)
