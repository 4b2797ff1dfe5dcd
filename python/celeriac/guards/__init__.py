"""The *guards*: wrappers around Celery's tracer, producer and result backend, so faults neither lose nor repeat work.

A task's *end* is what it stores and sends after its function has returned. `ending.py` keeps such writes if they fail.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from typing import Any

from celery.app import trace
from celery.exceptions import Ignore
from celery.utils.log import worker_logger

from .. import tracebacks, wire
from ..compat import policy
from ..compat.brokers import shares_database
from ..task_logs import run as task_logs
from . import backend, chords, claims, ending, errbacks, publishing, reachability, repeats

#: The app whose tasks this process runs. A later worker of the same process replaces it.
served: Any = None
#: Gives a task its `Commit`, if the results of that app are in its broker's database.
begin_commit: Any = None


def install(app: Any, messenger: wire.Packets | None, page: Any = None) -> None:
    """Guards a process that runs tasks. With a `page`, the writes of a task's end do not count for its time limits."""
    global served, begin_commit
    served, ending.page, begin_commit = app, page, None
    publishing.install(messenger)
    capture_logs()
    repeats.is_on = policy.of(app).skips_repeats
    follow_sentinel(app)
    follow_failover(app)
    try:
        store = app.backend
    except Exception:  # the first task reports it
        return
    try:
        guard_store(store)
    except Exception as error:  # a backend that is none of Celery's classes
        worker_logger.warning("Results are neither held during an outage nor counted only once: %r", error)
    if shares_database(app):
        from . import commits

        commits.install(store)
        begin_commit = commits.begin


def install_for_celery_pool(app: Any) -> None:
    """Guards Celery's own pool. Its requests call the tracers without `trace_job`, so only writes are guarded."""
    global served
    served = app
    publishing.install(None)
    capture_logs()
    backend.install(app.backend)


def capture_logs() -> None:
    if task_logs.level:
        from ..task_logs import capture

        capture.install()


def guard_tracers(pool: Any) -> None:
    """Gives each task that Celery's own pool runs an `Ending`. Strategies keep `apply_async`, so this precedes them."""
    from celery.worker import request

    functions = request.fast_trace_task, request.trace_task_ret, trace.fast_trace_task, trace.trace_task_ret

    def apply_async(target: Any, *args: Any, **options: Any) -> Any:
        return apply(partial(trace_guarded, target) if target in functions else target, *args, **options)

    apply, pool.apply_async = pool.apply_async, apply_async
    request.trace_task = partial(trace_guarded, trace.trace_task)  # `Request.execute` needs no pool


def trace_guarded(function: Any, task: Any, task_id: Any, *call: Any, **options: Any) -> Any:
    """`task` is a task or its name. This is no closure, because a pool pickles it for its children."""
    name = getattr(task, "name", task)
    request = call[2] if function is trace.trace_task else call[0]  # the first has args and kwargs before it
    log = task_logs.level and task_logs.begin(served.tasks.get(name), task_id, request)
    try:
        with ending.of(served, name, task_id):
            return function(task, task_id, *call, **options)
    finally:
        if log:
            log.end()


def guard_store(store: Any) -> None:
    """Wraps a result backend, and has its guards follow the policy."""
    backend.install(store)
    chords.follow(policy.of(store.app))


def follow_sentinel(app: Any) -> None:
    if policy.of(app).follows_sentinel and has_server(app, "sentinel"):
        with suppress(ImportError):  # the first task reports it
            from . import sentinel

            sentinel.install()


def follow_failover(app: Any) -> None:
    """Has connections leave a demoted Redis primary. It has no switch, because Celery's worker restarts for that."""
    if "redis" in sys.modules or has_server(app, "redis") or has_server(app, "sentinel"):
        with suppress(ImportError):  # the first task reports it
            from . import failover

            failover.install()


def has_server(app: Any, kind: str) -> bool:
    return any(kind in str(url) for url in (app.conf.broker_write_url, app.conf.result_backend, app.backend_cls))


@contextmanager
def storing(task: Any, task_id: Any, may_wait: bool = True) -> Iterator[None]:
    """Guards the main process while it stores a task's outcome. With `may_wait`, a failed write is repeated later."""
    reachability.drop_closed_connections()
    publishing.install(publishing.messenger)
    guard_store(task.backend)
    with ending.of(task.backend.app, task.name, task_id) if may_wait else nullcontext():
        yield


def trace_job(job: int, name: str, task_id: Any, request: dict[str, Any], *body: Any) -> Any:
    """Runs a task under the guards. `fast_trace_task` is looked up at each call, since instrumentation replaces it.

    It returns the tracer's outcome, followed by the batch of the task's end if the messenger has yet to commit that.
    """
    options: dict[str, Any] = {}
    if repeats.may_have_past(request):  # it may have been revoked, or have run before
        repeats.check_revoked(name, task_id, request)
        if repeats.may_be_repeated(request):
            body = repeats.decoded(*body)
            call = name, task_id, request, body[0][2] or {}  # the last is the message's embed
            # A step of a workflow that has succeeded before does not run again, and gets its outcome from here.
            if outcome := repeats.continue_once(*call) or claims.continue_waiting(*call):
                return outcome
    if errbacks.HEADER in request:  # the task is the errback of a Rust task
        body = repeats.decoded(*body)
        options = errbacks.tracer_options(name, request, *body[0][:2])  # args and kwargs
    # This is `ending.of`, inlined for speed.
    token = ending.CURRENT.set(end := ending.Ending(served, name, task_id))
    log = task_logs.level and task_logs.begin(served.tasks.get(name), task_id, request)
    try:
        commit = end.commit = begin_commit and begin_commit(end, repeats.task_of(name), job)
        outcome = trace.fast_trace_task(name, task_id, request, *body, **options)
        if commit and commit.carried:
            return (*outcome, commit.carried)
        if commit and commit.is_open and commit.rows:  # a replacement, or a retry that stores no state
            commit.commit()
    except ending.Dropped:
        raise Ignore from None  # the messenger has logged it
    finally:
        if log:
            log.end()
        ending.CURRENT.reset(token)
        if end.writes or end.channels:  # writes have failed, or RabbitMQ has yet to confirm messages
            end.finish()
        end.is_over = True  # `ending.current()` no longer returns it
        end.commit = None  # the two refer to each other
    if outcome[0]:  # the task has failed
        tracebacks.release(outcome[1])  # frees the local variables in its traceback
    return outcome
