"""Asks the result store how a task has ended when its own process cannot say, and fails the task of a dead worker.

`carry_out` is for a task whose worker has died (`crates/worker/src/recovery.rs`), `has_succeeded` for one whose child
has not confirmed its result (`fast/deferred.py`), and `has_ended` for one that still holds its unique key.
A `call` is a task's message: its request as a dict, its body, its content type and its content encoding.
*Actions* are what Celery's code would have done to the broker, such as sending an event. The messenger does them.
"""

from __future__ import annotations

from contextlib import nullcontext
from types import SimpleNamespace
from typing import Any

from celery import states
from celery.app.task import Context
from celery.exceptions import WorkerLostError
from celery.utils.log import get_logger
from kombu.exceptions import KombuError, OperationalError

from .. import lost, versions
from ..guards import guard_store, reachability
from . import probes

#: The action by which the messenger learns that this call has failed the task.
FAILED = ("ack",)


def carry_out(worker: Any, name: str, task_id: str, call: tuple[Any, ...], reason: str) -> list[Any]:
    """Fails a task unless it has ended, and returns the messenger's actions. If it raises, the messenger retries."""
    actions, task = lost.Actions(), worker.app.tasks.get(name)
    backend = (task or worker.app).backend
    try:
        if not fail(worker, actions, task, task_id, call, WorkerLostError(reason)):
            return []
    except Exception as error:
        if isinstance(error, OperationalError):  # the broker
            raise
        if reachability.can_be_asked(backend):  # false without a store that workers can read, as with `rpc://`
            if not probes.can_read(backend):
                raise
            needs_result = not versions.ignores_result(task, call[0])
            if needs_result and stored(backend, task_id)["status"] not in states.READY_STATES:
                raise
        # The store works, so the error comes from an errback, and another attempt would meet it again.
        get_logger("celery.worker").exception("Cannot follow up the failure of %s[%s]", name, task_id)
    return [*(action for action in actions.wanted if action[0] == "event"), FAILED]


def fail(worker: Any, actions: Any, task: Any, task_id: str, call: tuple[Any, ...], error: Exception) -> bool:
    """Stores the failure and calls the errbacks, with the events in `actions`. Returns false if the task had ended."""
    backend = (task or worker.app).backend
    guard_store(backend)  # wraps the store, so that a part of a chord counts once, for example
    reachability.drop_closed_connections()
    meta = stored(backend, task_id) if reachability.can_be_asked(backend) else {}
    # Whoever has stored that state may also have called the errbacks, or sent the body of the chord.
    if meta.get("status") in states.READY_STATES:
        return False
    context, is_readable = context_of(worker.app, call)
    if task and is_readable:
        dead = SimpleNamespace(app=worker.app, hostname=call[0]["hostname"])  # stands in for the dead worker
        request = lost.request_of(dead, actions, task.name, *call)
        # `last_delivery` has Celery store the failure although a late task's options would requeue its message.
        with lost.last_delivery(task) if task.acks_late else nullcontext():
            lost.failed(request, error)
    else:  # another version of the app had the task
        backend.mark_as_failure(task_id, error, request=context, store_result=not context.ignore_result)
        actions.send("task-failed", uuid=task_id, exception=repr(error))
    return True


def has_succeeded(backend: Any, task_id: str) -> bool:
    return bool(stored(backend, task_id)["status"] == states.SUCCESS)


def has_ended(backend: Any, task_id: str) -> bool:
    reachability.drop_closed_connections()
    return reachability.can_be_asked(backend) and stored(backend, task_id)["status"] in states.READY_STATES


def stored(backend: Any, task_id: str) -> Any:
    try:
        return backend.get_task_meta(task_id, cache=False)
    except ValueError as error:  # the task has stored a failure that is no exception
        return {"status": states.FAILURE, "result": error}


def context_of(app: Any, call: tuple[Any, ...]) -> tuple[Any, bool]:
    """The task's request, and whether its body was accepted. Otherwise it has no errbacks and no workflow."""
    message = lost.Delivered(app, None, *call)  # no actions, because the message is only decoded
    try:
        args, kwargs, embed = message.payload
    except (KombuError, TypeError, ValueError):
        return Context(call[0]), False
    return Context({**call[0], **(embed or {})}, args=args, kwargs=kwargs), True
