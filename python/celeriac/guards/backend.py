"""Wraps each method by which a task writes to the result store, so that an outage does not lose the task's outcome.

A failed write of the task's *end*, which follows its function, joins its `Ending` and is repeated later (`ending.py`).
A plain success in Redis skips these wrappers, unless its first attempt fails (`fast/redis_results.py`).
"""

from __future__ import annotations

from functools import cache, partial
from logging import getLogger
from typing import Any

from celery import states
from kombu.utils.url import parse_url

from .. import versions
from ..compat.patch import replace_once
from ..messenger import worker_page, writes
from ..redis import refusals
from ..redis.urls import is_cluster, normalised
from . import chords, ending, publishing, reachability, retries
from .ending import Ending

#: The states with which a run ends. Any other is `STARTED`, or comes from the task's own `update_state`.
ENDS = states.READY_STATES | {states.RETRY}
#: The methods that write, with the names of their arguments. The last four prepare a chord that a task sends.
METHODS = {
    "store_result": ("task_id", "result", "state", "traceback", "request"),
    "on_chord_part_return": ("request", "state", "result"),
    "add_to_chord": ("group_id", "result"),
    "apply_chord": ("header_result_args", "body"),
    "save_group": ("group_id", "result"),
    "set_chord_size": ("group_id", "chord_size"),
}


def install(backend: Any) -> None:
    chords.install(backend)  # it mends the library's own methods, so it lies beneath the guards
    retries.install(backend)
    for name in filter(partial(hasattr, backend), METHODS):
        guard(type(backend), name)
    for name in filter(partial(hasattr, backend), ("add_pending_result", "on_task_call")):
        mute(type(backend), name)

    def get_state(store: Any, *args: Any, **kwargs: Any) -> Any:
        """Celery 5.7 reads a state while it fails the rest of a chain, and an error there would leave that undone."""
        try:
            return original(store, *args, **kwargs)
        except Exception as error:
            if not ((end := ending.current()) and (end.writes or is_collected(end)) and may_wait(end, store, error)):
                raise
            return states.PENDING

    original = replace_once(type(backend), get_state)


def mute(cls: type, name: str) -> None:
    """Skips subscribing to results while an end sends tasks (`is_calling`). Nobody reads them, and it could fail."""

    def method(*args: Any, **kwargs: Any) -> Any:
        return None if (end := ending.current()) and end.is_calling else original(*args, **kwargs)

    method.__name__ = name
    original = replace_once(cls, method)


def guard(cls: type, name: str) -> None:
    def method(backend: Any, *args: Any, **kwargs: Any) -> Any:
        if (end := ending.current()) and is_collected(end):
            return original(backend, *args, **kwargs)
        arguments = dict(zip(METHODS[name], args), **kwargs)
        call, state = partial(original, backend, *args, **kwargs), arguments.get("state")
        if name == "store_result":
            call = partial(store_state, backend, call, arguments.get("task_id"), state)
        if end is None:
            return call()
        # `retries.py` needs to know whether this run has stored its own final state.
        end.has_outcome |= state in states.READY_STATES and arguments.get("task_id") == end.id
        if not (end.is_writing or state in ENDS):  # the task's own code writes, before its end
            return make_own(end, backend, call, state)
        # An unconfirmed message may yet fail the task, so its state waits for RabbitMQ's confirms.
        if end.confirms_first and state:  # only before a state: a chord's setup holds the connection
            end.confirm()
        if not reachability.can_be_asked(backend):  # a result of `rpc://` is a message
            return ending.writing(call)  # counts the writes within the call as part of the end
        arguments.pop("encoded", None)  # an option of `fast/`, which only the first attempt uses
        return ending.writing(make_or_keep, end, backend, call, name, arguments)

    method.__name__ = name
    original = replace_once(cls, method)


def is_collected(end: Ending) -> bool:
    """Whether its writes are only collected now, so that none can fail."""
    return bool(end.commit and end.commit.is_collecting())


def store_state(backend: Any, call: partial[Any], task_id: Any, state: Any) -> Any:
    """Stores a state, and counts for the health checks whether the store takes results, in any mode and pool."""
    if retries.may_be_outdated(state):  # a `RETRY` whose retry is due, and may have stored its outcome already
        call = partial(retries.store, backend, call, task_id)
    try:
        answer = reachability.on_primary(backend, call)  # repeats a write that a replica has refused
    except Exception as error:
        if state in states.READY_STATES:
            is_outage = reachability.is_unreachable(error) or reachability.is_overloaded(error)
            worker_page.note_drop(task_id, is_refusal=not is_outage)
        raise
    if state in states.READY_STATES:
        worker_page.note_stored()
    return answer


def make_or_keep(end: Ending, backend: Any, call: partial[Any], name: str, arguments: dict[str, Any]) -> Any:
    """Makes a write, or keeps it for later. `RETRY` is dropped instead, since it could replace a newer state."""
    error, is_retry = None, name == "store_result" and arguments.get("state") == states.RETRY
    if is_retry or not end.writes or reachability.is_in_transaction(backend):  # otherwise it queues up
        try:
            return ending.unhurried(call)  # pauses the time limits
        except Exception as failure:
            # Before Celery 5.7, a chord that Redis keeps in a list, not a sorted set, counts a repeated part twice.
            is_listed = name == "on_chord_part_return" and not getattr(backend, "_chord_zset", True)
            if not may_wait(end, backend, failure) or (is_listed and not versions.IS_5_7):
                raise
            error = failure
    return None if is_retry else end.add(writes.store_call(backend, end.name, name, arguments), error)


def make_own(end: Ending, backend: Any, call: partial[Any], state: Any) -> Any:
    """Makes a write of a running task. A lost `STARTED` is harmless; other errors reach the task, which may retry."""
    try:
        return call()
    except Exception as error:
        if not may_wait(end, backend, error):
            raise
        if state == states.STARTED:
            return None
        if reachability.is_full(error) and is_broker(backend):
            publishing.report_refusal(end, error)  # no task starts until the broker takes messages again
        raise


def may_wait(end: Ending, backend: Any, error: Exception) -> bool:
    """Whether a failed write may be repeated later. In a transaction it may not, as that has ended with its connection.

    Without `celeriac_hold_results`, it waits only where Celery's worker would exit, and so lose no further task.
    """
    if refusals.shows_cluster(error) and not is_cluster(backend.url):
        name_remedy_for_cluster()
    if reachability.is_in_transaction(backend):
        return False
    if end.holds():  # `celeriac_hold_results` is on
        return reachability.is_unreachable(error) or reachability.is_refused_for_now(error)
    return reachability.is_from_replica(error) or (reachability.is_full(error) and is_broker(backend))


@cache
def name_remedy_for_cluster() -> None:
    getLogger("celery.backends.redis").error("The result backend is a Redis Cluster. %s", refusals.REMEDY)


def is_broker(backend: Any) -> bool:
    """Whether the result store is the broker's server. 6379 is Redis's port, and `;` separates failover URLs."""
    lists = (str(url) for url in (backend.url, backend.app.conf.broker_read_url))
    urls = ((normalised(text) if is_cluster(text) else text).partition(";")[0] for text in lists)
    return len({(parts["hostname"], parts["port"] or 6379) for parts in map(parse_url, urls)}) == 1
