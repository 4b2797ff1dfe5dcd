"""Lets a child begin its next task while Redis has not yet confirmed the result of a short one.

1. The tracer calls `mark_as_done`. If `deferral_rules.py` allows it, `send` writes the result into the socket.
2. The child answers `sent` to the messenger, and takes its next *job*, which is a task with a number, its *token*.
3. Between two jobs, `outcomes` reads Redis's replies. For each, the child answers `stored` or a failure. Only then
   does the messenger acknowledge a late task and send its event.
4. If the reply is lost or is a refusal, `finish` first stores the result in Celery's way.

While the next task runs for long, or after it has crashed, the main process looks the result up instead
(`crates/python/src/pool/look_up.rs`). The messenger has the value too, and stores it if the child dies.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from time import monotonic, monotonic_ns
from typing import Any, NamedTuple

import redis
from billiard.einfo import ExceptionInfo
from celery import states
from celery._state import _task_stack
from celery.app import trace

from .. import answers, limits, wire
from ..compat.patch import require_stock
from ..guards import ending
from ..guards.ending import as_current
from ..messenger import worker_page
from . import redis_script, redis_states, redis_values
from .deferral_rules import Rules
from .path import FastPath
from .redis_pipeline import Pipeline
from .redis_script import REPLACES_NO_SUCCESS, STORED

#: For so many seconds a reply proves that the connection works, so a child may defer without a further reply.
TRUST = 0.25
#: How long nothing is deferred after Redis has not taken a result, in seconds.
PAUSE = 60
#: The most results that are not confirmed, and the most bytes of each.
MAX_WRITES, MAX_SIZE = 64, 16 << 10
#: The seconds between two polls for replies while jobs wait.
POLL_INTERVAL = 0.003


class Write(NamedTuple):
    token: int
    task: Any
    request: Any
    result: Any
    key: bytes


class Deferred:
    """The results that one child has sent to Redis, and whose outcome the messenger does not know yet."""

    def __init__(self, backend: Any, path: FastPath, page: Any) -> None:
        require_stock(trace, "build_tracer", "fast_trace_task")  # raises if the app has patched them
        require_stock(type(backend.app.loader), "on_process_cleanup")
        self.backend, self.path, self.page = backend, path, page
        self.rules = Rules(backend, path, page)
        self.pipeline: Pipeline[Write] = Pipeline(backend.client.connection_pool, self.on_reply)
        #: The writes that await their answers, each with the script's outcome, an error, or `None` for a lost reply.
        self.replied: deque[tuple[Write, Any]] = deque()
        #: The token of the job whose result was sent last, and the encoded result. `jobs.py` answers `sent` for it.
        self.token, self.value = 0, b""
        self.last_poll = 0.0

    def send(self, value: bytes, result: Any, request: Any) -> bool:
        """Returns whether the encoded result is in the socket. It is not if it is large, or no connection is ready."""
        backend = self.backend
        if len(value) > MAX_SIZE:
            return False
        key = redis_values.key_of(backend, request.id)
        write = Write(self.page[limits.RUNNING], _task_stack.top, request, result, key)  # the page has the job's token
        command = redis_script.command(key, value, backend.expires, REPLACES_NO_SUCCESS)
        if is_sent := self.pipeline.send(command, write):
            self.token, self.value = write.token, value
        return is_sent

    def trust_connection(self) -> None:
        """Allows deferring for the next `TRUST` seconds. Call it when Redis has just answered."""
        self.rules.trusted_until = monotonic() + TRUST

    def on_reply(self, write: Write, sent: float, reply: Any) -> None:
        is_of_script = type(reply) is bytes and reply.startswith(write.key)  # the script replies with key and outcome
        outcome = reply[len(write.key) :] if is_of_script else reply
        self.replied.append((write, outcome))
        if reply is None:
            self.rules.trusted_until = 0.0
            return
        self.rules.trusted_until = sent + TRUST
        if outcome == STORED:
            worker_page.note_stored()
        else:
            self.rules.paused_until = monotonic() + PAUSE
        if isinstance(reply, redis.ResponseError):
            redis_states.notice_refusal(self.path, reply)  # turns the fast path off unless the error is transient

    def outcomes(self, flush: Callable[[], None], wait: bool) -> Iterator[tuple[Any, ...]]:
        """Yields the answers for ended writes, between jobs. Before it may block, `flush` sends earlier answers."""
        self.read_replies(flush, wait)
        while self.replied:
            write, outcome = self.replied.popleft()
            if outcome == STORED:
                yield answers.stored(write.token)
            else:
                flush()
                since = monotonic_ns()
                yield self.finish(write) + answers.doubt(since)  # adds whether a message sent meanwhile may be lost

    def read_replies(self, flush: Callable[[], None], waits_for_all: bool) -> None:
        """Waits for all replies if the oldest is overdue, and for one if no further write may be sent."""
        pipeline, now = self.pipeline, monotonic()
        with pipeline.lock:
            if not (count := len(pipeline.unanswered)):
                return
            _, oldest_sent = pipeline.unanswered[0]
            needed = count if waits_for_all or now - oldest_sent > TRUST else count - MAX_WRITES + 1
            if needed > 0:
                flush()
            if needed > 0 or now - self.last_poll > POLL_INTERVAL:
                self.last_poll = now
                pipeline.read(needed)  # waits for `needed` replies if that is positive, and takes all that have arrived

    def is_due(self) -> bool:
        """Whether a write still lacks its second answer. The pipeline keeps its connection while replies are due."""
        return self.pipeline.connection is not None or bool(self.replied)

    def wait(self, other: int) -> None:
        """Blocks until a reply arrives or is overdue, or until the descriptor `other` is readable."""
        with self.pipeline.lock:
            self.pipeline.read()
            if self.pipeline.unanswered and not self.replied:
                poll = wire.poll()
                for fd in (other, self.pipeline.connection._sock.fileno()):
                    poll.register(fd, wire.POLLIN)
                poll.poll(TRUST * 1000)
                self.last_poll = 0.0  # the next `read_replies` reads at once

    def finish(self, write: Write) -> Any:
        """Stores a result in Celery's way, and returns the job's second answer. A store's error fails the task."""
        try:
            with ending.of(self.backend.app, write.task.name, write.request.id), as_current(write.task, write.request):
                try:
                    self.backend.mark_as_done(write.request.id, write.result, write.request, True)  # `store_result`
                except Exception as error:
                    traced = (1, store_failure(write.task, write.request, error), None)  # failed, value, run time
                    # The arguments: the token, whether the tracer has returned, its value, the start, the memory used.
                    return answers.answer(write.token, True, traced, monotonic_ns(), 0)
        except Exception:  # the failure cannot be stored either
            return answers.answer(write.token, False, ExceptionInfo(), monotonic_ns(), 0)
        return answers.stored(write.token)


def store_failure(task: Any, request: Any, error: Exception) -> Any:
    """What the tracer does when it cannot store a result (`celery/app/trace.py`)."""
    trace._signal_internal_error(task, request.id, request.args, request.kwargs, vars(request), error)
    info = trace.report_internal_error(task, error)
    trace.TraceInfo(states.FAILURE, error).handle_error_state(task, request, eager=False, call_errbacks=True)
    return info
