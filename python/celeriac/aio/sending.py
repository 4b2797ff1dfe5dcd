"""Calls `apply_async` on another thread, which gets the caller's current app, task and request."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from celery import _state
from celery.backends.rpc import RPCBackend
from celery.canvas import Signature
from celery.result import AsyncResult, GroupResult

from ..compat.signatures import app_of
from .replies import Replies
from .results import detach, unsubscribed
from .threads import Threads, shared

#: The most sends of an app at once. Celery's pool has 10 connections, so some remain for other threads.
THREADS = 8

#: How many eager sends are nested here. Each depth has one thread, since the outer send blocks its own.
_eager_depth = ContextVar("eager_depth", default=0)


async def send(signature: Signature, *, timeout: float | None = None, **options: Any) -> AsyncResult | GroupResult:
    """Sends a task, chain, group or chord, with the options, the result and the errors of `apply_async`.

    Raises `TimeoutError` after `timeout` seconds. A send that has begun goes on after that, or after a cancellation.
    """
    app, current_app = app_of(signature, "send"), _state._get_current_app()
    parent = _state.get_current_worker_task()
    request, callers_queue = parent and parent.request, app.thread_oid  # the thread's queue for `rpc://`
    depth = _eager_depth.get() + 1 if app.conf.task_always_eager else 0

    def apply() -> Any:
        current_app.set_current()
        with _inside(parent, request):
            if depth:
                _eager_depth.set(depth)
                return signature.apply_async(**options)
            if isinstance(app.backend, RPCBackend):  # its results go to one queue for all of the app's threads
                return Replies.of(app.backend).send(signature, options, callers_queue)
            with unsubscribed(app.backend):  # with `detach`, the result gets no subscription, and polls instead
                return detach(signature.apply_async(**options))

    # Eager tasks save and restore a global of Celery's, so they may nest but not overlap.
    threads = shared((send, app, depth), lambda: Threads(1 if depth else THREADS))  # one pool for each such key
    return await threads.call(apply, timeout, "The send timed out. The task may still be sent.")


@contextmanager
def _inside(task: Any, request: Any) -> Iterator[None]:
    """Makes the task the parent of what this thread sends."""
    if task is None or (_state.get_current_worker_task() is task and task.request is request):
        yield
        return
    _state.push_current_task(task)
    task.request_stack.push(request)
    try:
        yield
    finally:
        task.request_stack.pop()
        _state.pop_current_task()
