"""Awaits a result or a group, by the rules of Celery's `get()`."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from time import monotonic
from typing import Any

from celery import Celery, _state, states
from celery.backends.base import E_NO_BACKEND, DisabledBackend
from celery.backends.rpc import RPCBackend
from celery.result import AsyncResult, ResultSet, assert_will_not_block

from .polling import Poller
from .postgres import Reader
from .replies import Replies
from .results import Detached, detach, members, unsubscribed
from .subscriptions import Subscriber, is_plain_redis
from .threads import Answer, Threads, shared
from .watcher import Outcome, Watcher

TIMED_OUT = "The wait for a result timed out."


async def wait(
    result: AsyncResult | ResultSet | str,
    *,
    timeout: float | None = None,
    propagate: bool = True,
    app: Celery | None = None,
    disable_sync_subtasks: bool = True,
) -> Any:
    """Returns the value of a task, or the list of a group's values. A task's id needs its `app`.

    Raises the exception of the first task that fails or is revoked, also earlier in a chain. Without `propagate`, a
    task's exception is its value. Raises `TimeoutError` after `timeout` seconds, which does not stop the task.
    Inside a task, it needs `disable_sync_subtasks=False` wherever `get()` does.
    """
    if disable_sync_subtasks and _state.get_current_worker_task():
        assert_will_not_block()
    if isinstance(result, str) and app is not None:
        began = monotonic()
        # Creating a backend may connect to its database, so one thread does that, which all waits of the app share.
        result = await shared((wait, app), lambda: Threads(1)).call(partial(_by_id, app, result), timeout, TIMED_OUT)
        timeout = timeout and timeout - (monotonic() - began)
    if not isinstance(result, (AsyncResult, ResultSet)):
        raise TypeError(f"wait() takes a result, or a task's id and its app, and not {type(result).__name__}")

    # The parents in a chain are watched only for a failure. `missing` has the members whose values are needed.
    watched = [member for member in members(result, with_parents=propagate) if not member.ignored]
    missing = {id(member) for member in members(result) if not member.ignored}
    answer = Answer()  # a future that any thread can complete with `give`; the first value counts

    def arrive(member: Any, outcome: Outcome) -> None:
        """Takes one task's outcome. The answer is the first member that has failed, or `None` once all have ended."""
        if isinstance(outcome, Exception):
            return answer.give(error=outcome)
        if not member._cache:
            member._cache = outcome
        if propagate and outcome["status"] in states.PROPAGATE_STATES:
            return answer.give(member)
        missing.discard(id(member))
        if not missing:
            answer.give()

    if missing:
        with ExitStack() as watches:
            for member in watched:
                if member._cache:
                    arrive(member, member._cache)
                else:
                    watcher, receiver = _watcher(member), partial(arrive, member)
                    watches.callback(watcher.remove, member.id, receiver)
                    watcher.add(member.id, receiver)
            failed = await answer.take(timeout, TIMED_OUT)
        if failed is not None:
            error = failed.result if isinstance(failed.result, BaseException) else Exception(failed.result)
            # An eager result has no app, and its exception has the real traceback.
            raise error.with_traceback(failed._to_remote_traceback(failed.traceback)) if failed.app else error
    return _value(result)


def _by_id(app: Celery, task_id: str) -> Any:
    """A result that has no subscription. `detach` marks that by wrapping the backend in `Detached`."""
    with unsubscribed(app.backend):
        return detach(app.AsyncResult(task_id))


def _value(result: Any) -> Any:
    if isinstance(result, ResultSet):
        return [_value(member) for member in result.results]
    return None if result.ignored else result.result


def _watcher(result: Any) -> Watcher:
    """What waits for outcomes at the backend: by a reply queue, a Redis subscription, PostgreSQL, or polling."""
    # An id that the store refuses would fail the lookup for all other waiters too.
    if not result.id or not str(result.id).isprintable():
        raise ValueError(f"{result.id!r} is not the id of a task")
    is_detached = isinstance(result.backend, Detached)
    backend = result.backend.original if is_detached else result.backend
    if isinstance(backend, DisabledBackend):
        raise NotImplementedError(E_NO_BACKEND.strip())
    if isinstance(backend, RPCBackend):
        if not is_detached:
            raise ValueError("With rpc://, only the sender gets a result. Send the task with celeriac.aio.send().")
        return Replies.of(backend)
    if hasattr(backend, "shares_broker"):  # the backend is `postgresql://`
        return Reader.of(backend)
    return Subscriber.of(backend) if is_plain_redis(type(backend)) else Poller.of(backend)
