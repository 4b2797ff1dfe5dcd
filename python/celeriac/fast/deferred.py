"""Lets a child begin its next task while Redis has not yet confirmed the result of a short one.

The result is in the socket before the task ends. The child answers `sent`, and later `stored` or a failure. Only then
does the messenger acknowledge a late task and send its event. While the next task runs for long, or after it has
crashed, the main process looks the result up instead (`crates/python/src/pool/look_up.rs`).
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from time import monotonic, monotonic_ns
from typing import Any, NamedTuple

import redis
from billiard.einfo import ExceptionInfo
from celery import signals, states
from celery._state import _task_stack
from celery.app import trace
from celery.backends.redis import RedisBackend

from .. import answers, limits, versions, wire
from ..guards.held import as_current
from ..guards.outage import OUTAGE
from ..own_settings import is_adaptive, own_setting
from ..receivers import has_receivers_of_app
from . import redis_results as results
from . import sentry
from .path import FastPath, replace, require_stock
from .redis_pipeline import Pipeline

#: A task of more nanoseconds gains little, and its successor is probably long too.
SHORT = 20_000_000
#: For so many seconds a reply shows that the connection works, and a child goes on without one.
TRUST = 0.25
#: For so many seconds nothing is deferred after Redis has not taken a result.
PAUSE = 60
#: The most results that are not confirmed, and the most bytes of each.
MAX_WRITES, MAX_SIZE = 64, 16 << 10
#: The seconds between two looks for replies while jobs wait.
LOOK = 0.003


class Write(NamedTuple):
    token: int
    task: Any
    request: Any
    result: Any
    key: bytes


class Deferred:
    """The results of one child that are on their way."""

    def __init__(self, backend: Any, path: FastPath, page: Any) -> None:
        require_stock(trace, "build_tracer", "fast_trace_task")
        require_stock(type(backend.app.loader), "on_process_cleanup")
        self.backend, self.path, self.page = backend, path, page
        self.pipeline: Pipeline[Write] = Pipeline(backend.client.connection_pool, self.on_reply)
        self.replied: deque[tuple[Write, Any]] = deque()
        #: The job whose result was sent last.
        self.token = 0
        self.heard = self.looked = self.paused_until = 0.0
        self.receivers: Any = None
        self.has_receivers = True
        self.skips_duplicates = backend.app.conf.worker_deduplicate_successful_tasks
        #: A kill would repeat a late task that has ended, or leave the body behind a last part unsent.
        self.defers_all = is_adaptive(backend.app) or own_setting(backend.app, "celeriac_fast_paths") is not None
        self.has_hooks: dict[Any, bool] = {}

        def mark_as_done(backend: Any, task_id: Any, result: Any, *args: Any, **kwargs: Any) -> Any:
            # The frame in between is that of `replace`.
            if backend is not self.backend or sys._getframe(2).f_code.co_name != "trace_task":
                return self.mark_as_done(backend, task_id, result, *args, **kwargs)
            if not self.defer(result, *args):
                if args[1]:
                    self.pipeline.read(len(self.pipeline.unanswered))
                self.mark_as_done(backend, task_id, result, *args, **kwargs)
                self.heard = monotonic() if args[1] and not args[0].ignore_result else self.heard
            return None

        self.mark_as_done = replace(RedisBackend, mark_as_done)

    def defer(self, result: Any, request: Any, is_stored: bool) -> bool:
        backend, task, page, now = self.backend, _task_stack.top, self.page, monotonic()
        if not (is_stored and page[limits.MAY_DEFER] and self.paused_until < now < self.heard + TRUST):
            return False
        if (task.acks_late or request.chord) and not self.defers_all:
            return False
        if OUTAGE.held.writes or not (0 <= monotonic_ns() - page[limits.SINCE] < SHORT and is_usual(request)):
            return False
        if not (self.is_unobserved(task) and results.is_stock(backend, self.path)):
            return False
        value = backend.encode_result(result, states.SUCCESS)
        data = results.encoded(backend, request.id, (value, states.SUCCESS, None, request))
        if data is None or len(data) > MAX_SIZE:
            return False
        keys, arguments = [backend.get_key_for_task(request.id)], [data, b"%d" % (backend.expires or 0), b"2"]
        if request.chord:
            part = results.part_of(backend, request, value) if self.may_defer_part(request) else None
            if part is None:
                return False
            keys += *part[0], results.last_part_key(backend, request)
            arguments += part[1]
        write = Write(page[limits.RUNNING], task, request, result, keys[0])
        if not self.pipeline.send(results.STORE.command(keys, arguments), write):
            return False
        self.token = write.token
        return True

    def is_unobserved(self, task: Any) -> bool:
        """Whether no code of the app runs between the result and the end of the task."""
        if (receivers := (signals.task_success.receivers, signals.task_postrun.receivers)) != self.receivers:
            self.receivers = tuple(map(list, receivers))
            self.has_receivers = any(map(has_receivers_of_app, (signals.task_success, signals.task_postrun)))
        if (has_hooks := self.has_hooks.get(task.__trace__)) is None:
            has_hooks = any(trace.task_has_custom(task, name) for name in ("on_success", "after_return"))
            self.has_hooks[task.__trace__] = has_hooks
        is_traced = self.path.is_watched and sentry.is_sending() and sentry.is_sampled()
        return not (self.has_receivers or has_hooks or is_traced)

    def may_defer_part(self, request: Any) -> bool:
        """The chord's body is sent after the task's end, where its trace and the app's context are gone."""
        is_observed = has_receivers_of_app(signals.before_task_publish) or (
            self.path.is_watched and sentry.is_sending()
        )
        # An id that is not random may have an older success. A duplicate that Celery skips would not be counted.
        return not (versions.IS_5_7 or is_observed or request.id[14:15] != "4" or self.skips_duplicates)

    def on_reply(self, write: Write, sent: float, reply: Any) -> None:
        outcome = reply[len(write.key) :] if type(reply) is bytes and reply.startswith(write.key) else reply
        self.replied.append((write, outcome))
        self.heard = 0.0 if reply is None else sent
        if outcome not in (results.STORED, results.COUNTED, None):
            self.paused_until = monotonic() + PAUSE
        if isinstance(reply, redis.ResponseError):
            results.notice_refusal(self.path, reply)

    def outcomes(self, flush: Callable[[], None], wait: bool) -> Iterator[tuple[Any, ...]]:
        """The answers for the writes that have ended. Call it between jobs. It calls `flush` before it may block."""
        pipeline, now = self.pipeline, monotonic()
        with pipeline.lock:
            if count := len(pipeline.unanswered):
                due = count if wait or now - pipeline.unanswered[0][1] > TRUST else count - MAX_WRITES + 1
                if due > 0:
                    flush()
                if due > 0 or now - self.looked > LOOK:
                    self.looked = now
                    pipeline.read(due)
        while self.replied:
            write, outcome = self.replied.popleft()
            if outcome == (results.COUNTED if write.request.chord else results.STORED):
                yield answers.stored(write.token)
            else:
                flush()
                since = monotonic_ns()
                yield self.finish(write, outcome) + answers.doubt(since)

    def is_due(self) -> bool:
        return bool(self.pipeline.unanswered or self.replied)

    def wait(self, other: int) -> None:
        """Until a reply arrives or is overdue, or this descriptor is readable."""
        with self.pipeline.lock:
            self.pipeline.read()
            if self.pipeline.unanswered and not self.replied:
                poll = wire.poll()
                for fd in (other, self.pipeline.connection._sock.fileno()):
                    poll.register(fd, wire.POLLIN)
                poll.poll(TRUST * 1000)
                self.looked = 0.0

    def finish(self, write: Write, outcome: Any) -> Any:
        """Does what the script has left undone, in Celery's way."""
        token, task, request, result, _ = write
        try:
            with as_current(task, request):
                try:
                    if outcome == results.STORED:
                        OUTAGE.write(self.backend, partial(self.complete_chord, request, result), result)
                    elif request.chord and outcome is None:
                        results.finish_unanswered_part(self.backend, request, result)
                    else:
                        self.mark_as_done(self.backend, request.id, result, request, True)
                except Exception as error:
                    return answers.answer(token, True, (1, failed(task, request, error), None), monotonic_ns(), 0)
        except Exception:
            return answers.answer(token, False, ExceptionInfo(), monotonic_ns(), 0)
        return answers.stored(token)

    def complete_chord(self, request: Any, result: Any) -> None:
        while not results.complete_chord(self.backend, request, result):
            wire.sleep(0.01)


def is_usual(request: Any) -> bool:
    """A task that has stored a state would wait for the store again at the start of the next one."""
    is_plain = type(request.id) is str and not request.is_eager and not request.ignore_result
    return is_plain and not (request.delivery_info or {}).get("redelivered") and results.LAST_WRITTEN[0] != request.id


def failed(task: Any, request: Any, error: Exception) -> Any:
    """What the tracer does when it cannot store a result (`celery/app/trace.py`)."""
    trace._signal_internal_error(task, request.id, request.args, request.kwargs, vars(request), error)
    info = trace.report_internal_error(task, error)
    trace.TraceInfo(states.FAILURE, error).handle_error_state(task, request, eager=False, call_errbacks=True)
    return info
