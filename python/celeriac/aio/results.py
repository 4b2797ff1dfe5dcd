"""Keeps Celery's result objects away from the subscriptions of their backends.

With Redis and `rpc://`, Celery subscribes to each result that it sends, on a connection that only one thread may use
and only `get()` reads. It unsubscribes in `AsyncResult.__del__`, which would run on the loop.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from celery.backends.base import SyncBackendMixin
from celery.result import ResultSet

_thread = threading.local()


class Detached(SyncBackendMixin):
    """The backend of a result that has no subscription. Its blocking `get()` polls, from any thread."""

    supports_native_join = False

    def __init__(self, original: Any) -> None:
        self.original = original

    def __getattr__(self, name: str) -> Any:
        return getattr(self.original, name)

    def __reduce__(self) -> Any:
        return self.original.__reduce__()


def members(result: Any, with_parents: bool = False) -> list[Any]:
    """The results of the single tasks in a result. Those of a chain come in the order in which they run."""
    found, seen, stack = [], set(), [result]
    while stack:
        node = stack.pop()
        if node is None or id(node) in seen:
            continue
        seen.add(id(node))
        if with_parents:
            stack.append(node.parent)
        if isinstance(node, ResultSet):
            stack.extend(node.results)
        else:
            found.append(node)
    return found[::-1]


def detach(result: Any) -> Any:
    """Ends the subscriptions of a result and of its members, and gives each of them a `Detached` backend."""
    for member in members(result, with_parents=True):
        if member.backend is not None and member.backend.is_async:
            # A group subscribes through each task's own backend, which `unsubscribed` has not patched.
            member.backend.remove_pending_result(member)
            member.backend = Detached(member.backend)
    return result


def _nothing(*_: Any, **__: Any) -> None:
    pass


@contextmanager
def unsubscribed(backend: Any, on_task_call: Callable[..., None] = _nothing) -> Iterator[None]:
    """Stops this thread's subscriptions. Other threads may share the backend (`result_backend_thread_safe`)."""
    substitutes = {"on_task_call": on_task_call, "add_pending_result": _nothing, "remove_pending_result": _nothing}
    for name in substitutes if backend.is_async else ():
        method = getattr(backend, name)
        if getattr(method, "func", None) is not _choose:
            setattr(backend, name, partial(_choose, name, method))
    vars(_thread).update(substitutes)
    try:
        yield
    finally:
        vars(_thread).clear()


def _choose(name: str, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls the substitute of a backend's method if this thread is within `unsubscribed`, or else the method."""
    return getattr(_thread, name, method)(*args, **kwargs)
