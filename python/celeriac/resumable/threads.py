"""Uses the result store from another thread."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, TypeVar

from .transactions import django_connections

T = TypeVar("T")


def outside_of_loop(function: Callable[..., T], *args: Any) -> T:
    """Django refuses queries in the thread of an event loop."""
    return in_thread(function, *args).result() if asyncio._get_running_loop() else function(*args)


def in_thread(function: Callable[..., T], *args: Any) -> Future[T]:
    def work() -> T:
        try:
            return function(*args)
        finally:
            for connection in django_connections():
                connection.close()

    thread = ThreadPoolExecutor(1)
    future = thread.submit(work)
    thread.shutdown(wait=False)
    return future
