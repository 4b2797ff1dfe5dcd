"""Makes result backends cheap in a pool of many greenlets or threads, where Celery creates one for each of them."""

from __future__ import annotations

from collections.abc import Callable
from queue import LifoQueue
from typing import Any

from ...compat import installed, private_names
from ...compat.brokers import is_stock_redis

#: The most connections to Redis that store results at once.
CONNECTIONS = 32


def share_redis_connections(
    app: Any,
    is_in_task: Callable[[], bool],
    connections: int = CONNECTIONS,
    on_created: Callable[[Any], None] = lambda _: None,
) -> None:
    """Has tasks store results through a few lasting backends: connecting costs several times as much as storing.

    A task keeps its own backend for all else, because waiting for results is not safe to share. `on_created` gets it.
    """
    if installed.lacks(private_names.SHARED_CONNECTIONS):
        return
    create = app._get_backend
    idle: LifoQueue[Any] = LifoQueue()
    for _ in range(connections):
        idle.put(None)  # stands for a backend that is created at its first use

    def store_result(*args: Any, **kwargs: Any) -> Any:
        backend = idle.get()
        try:
            backend = backend or create()
            return backend.store_result(*args, **kwargs)
        finally:
            idle.put(backend)

    def create_sharing() -> Any:
        backend = create()
        # A subclass of the app's may keep state in its instances.
        if is_stock_redis(backend) and not backend.thread_safe and is_in_task():
            backend.store_result = store_result
            on_created(backend)
        return backend

    app._get_backend = create_sharing
