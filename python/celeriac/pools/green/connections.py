"""Closes the connections of a task's own Redis backend, which would stay until a full garbage collection.

In a green pool, Celery subscribes to the result of each task that a task sends. That must stay so while the task runs:
a later subscription would miss states, and a result that has expired meanwhile.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any


class OwnConnections:
    """Closes only what is idle, so a result that outlives its task still arrives. The backend reconnects if needed."""

    def __init__(self, backend: Any, spawn: Callable[[Callable[[], None]], Any]) -> None:
        self.backend, self.consumer, self.spawn = backend, backend.result_consumer, spawn
        #: From the task's end until the subscription connection is closed. An app may keep the backend for later use.
        self.is_closing = False
        #: The calls that are using the subscription connection.
        self.calls = 0
        for name in ("cancel_for", "consume_from", "drain_events"):
            setattr(self.consumer, name, partial(self.call, getattr(self.consumer, name), name == "drain_events"))

    def call(self, method: Callable[..., Any], is_read: bool, /, *args: Any, **kwargs: Any) -> Any:
        """Calls a method of the result consumer. After the task's end, the last such call closes the connection."""
        self.calls += 1
        try:
            return method(*args, **kwargs)
        finally:
            self.calls -= 1
            if self.may_close() and is_read:  # at once: Celery's reader would read again before a new greenlet ran
                self.close()
            elif self.may_close():  # later: a call from `AsyncResult.__del__` may interrupt a holder of the pool's lock
                self.spawn(self.close)

    def may_close(self) -> bool:
        is_idle = not (self.calls or self.consumer.subscribed_to)
        return self.is_closing and is_idle and self.consumer._pubsub is not None

    def close(self) -> None:
        with suppress(Exception):  # the garbage collector closes the rest
            if self.may_close():
                subscriptions, self.consumer._pubsub, self.is_closing = self.consumer._pubsub, None, False
                subscriptions.close()
            if "client" in vars(self.backend):
                self.backend.client.connection_pool.disconnect(inuse_connections=False)

    def on_task_end(self) -> None:
        self.is_closing = True
        self.close()
