"""Wraps the sending of messages, so that an outage of the broker loses no retry, next step or errback.

These belong to their task's *end*. If one fails, the task's `Ending` keeps it for a later attempt (`ending.py`).
`end.is_writing` says that the running code belongs to the end, and `end.holds()` that `celeriac_hold_results` is on, so
that writes wait through any outage. `ending.unhurried` calls a function with the task's time limits paused,
and `ending.calling` as a part of the end. `sends` records unconfirmed messages, for which a redelivered task reruns.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from amqp.exceptions import FrameError, FrameSyntaxError
from celery import canvas
from celery.app.task import Task
from celery.exceptions import Reject
from kombu import Producer

from .. import versions, wire
from ..compat.brokers import described
from ..compat.patch import replace_once
from ..messenger import sends, writes
from ..postgres.batches import worker as batches
from . import confirms, ending, reachability, retries
from .ending import Ending

#: The places of the headers and of the properties among the arguments of `Producer._publish`.
HEADERS, PROPERTIES = 4, 5
#: The number of arguments of `_publish` for a single attempt. Those that follow ask kombu to retry.
ONE_ATTEMPT = 13

#: The socket to the messenger, which learns of retries there. A later worker of the same process replaces it.
messenger: wire.Packets | None = None


def install(packets: wire.Packets | None) -> None:
    global messenger
    messenger = packets

    def publish(producer: Any, *args: Any, **kwargs: Any) -> Any:
        for fields in (kwargs.get("headers"), *args[:1]):  # protocol 1 has them in the body
            if isinstance(fields, dict) and fields.get("retries") and "task" in fields:
                announce_retry(fields.get("id"), fields.get("eta"))
                retries.note_sent(fields.get("id"), fields.get("eta"))  # a `RETRY` state is outdated after its ETA
        return original_publish(producer, *args, **kwargs)

    def _publish(producer: Any, *arguments: Any) -> Any:
        end = ending.current()
        try:
            if end and end.is_writing:
                return send_or_keep(end, producer, partial(original, producer), arguments[:ONE_ATTEMPT])
            return send(end, producer, partial(original, producer), arguments)
        except BaseException as error:
            sends.note_failure(arguments[HEADERS])
            if end and not end.is_writing and reachability.is_refused_for_now(error):
                report_refusal(end, error)
            raise

    original_publish, original = replace_once(Producer, publish), replace_once(Producer, _publish)
    batches.is_ending, batches.note_outcome = is_ending, note_batch
    for name in ("retry", "replace"):
        guard_end(name)
    for cls in (canvas.Signature, canvas._chain, canvas.group, canvas._chord):
        guard_links(cls)


def is_ending() -> bool:
    return (end := ending.current()) is not None and end.is_writing


def note_batch(error: BaseException | None) -> None:
    """On PostgreSQL, the messages of a task's own group are stored only after `_publish` has returned."""
    sends.note(is_confirmed=error is None)
    if error and (end := ending.current()) and reachability.is_refused_for_now(error):
        report_refusal(end, error)


def guard_end(name: str) -> None:
    """Wraps `Task.retry` or `Task.replace`, so that all its writes belong to the end of the current task."""

    def method(*args: Any, **kwargs: Any) -> Any:
        is_eager = bool(args and args[0].request.is_eager)  # the end is then not that of the worker's task
        try:
            answer = (ending.calling if is_eager else ending.concluding)(original, *args, **kwargs)
        except Reject as reject:
            # Before 5.7, Celery stores nothing if a retry can never be sent. The bare error fails the task instead.
            end = ending.current()
            if name == "retry" and isinstance(reject.reason, Exception) and end and end.holds() and not versions.IS_5_7:
                raise reject.reason from None
            raise
        if (end := ending.current()) and end.commit and end.commit.rows and not (end.is_writing or is_eager):
            end.commit.commit()  # with `throw=False`, the task goes on
        return answer

    method.__name__ = name
    original = replace_once(Task, method)


def guard_links(cls: type) -> None:
    """Treats as part of the end: a link, errback or next step, known by `parent_id`, and `chord_unlock`'s body."""

    def apply_async(*args: Any, **options: Any) -> Any:
        end = ending.current()
        if end and options.get("parent_id") is end.id:  # only the tracer has this object (`commits.py`)
            return ending.concluding(original, *args, **options)
        if end and (end.is_writing or options.get("parent_id") == end.id or end.name == "celery.chord_unlock"):
            return ending.calling(original, *args, **options)
        return original(*args, **options)

    original = replace_once(cls, apply_async)


def send(end: Ending | None, producer: Any, publish: Any, arguments: tuple[Any, ...]) -> Any:
    # Only tasks and results have a `correlation_id`. Events and commands are never sent again, so need no confirm.
    if "correlation_id" in arguments[PROPERTIES] and (channel := confirms.of(end, producer, arguments)):
        answer, is_confirmed = channel.send(end, publish, arguments[:ONE_ATTEMPT]), True
    else:
        answer = publish(*arguments)
        is_confirmed = (connection := producer.connection) is not None and described(connection).confirms
    sends.note(is_confirmed, arguments[HEADERS])
    return answer


def send_or_keep(end: Ending, producer: Any, publish: Any, arguments: tuple[Any, ...]) -> Any:
    error, connection = None, producer.connection
    if connection is None or not is_of_app(end.app, connection):
        return send(end, producer, publish, arguments)
    if not end.writes:  # otherwise the message queues behind the earlier writes
        has_connected = False
        try:
            if end.holds() and not connection.connected:  # kombu's own attempts would keep the slot
                ending.unhurried(reachability.connect, connection)
            has_connected = bool(producer.channel)
            return ending.unhurried(send, end, producer, publish, arguments)
        except Exception as failure:
            if not may_wait(end, connection, failure, has_connected):
                raise
            error = failure
        if not isinstance(error, confirms.Blocked):  # a connection that RabbitMQ's alarm blocks stays open
            with suppress(Exception):
                connection.collect()
            producer.revive(connection)
    sends.note(True, arguments[HEADERS])  # counts as confirmed: its task is settled only after it is sent
    return end.add(writes.message(arguments), error)


def is_of_app(app: Any, connection: Any) -> bool:
    """Whether the connection leads to the app's broker. A call may name a connection to another one."""
    own = app.pool.connection
    # `_dirty` has the pool's connections that are in use, and `alt` a connection's failover URLs.
    return connection in app.pool._dirty or (connection.alt, connection.as_uri()) == (own.alt, own.as_uri())


def may_wait(end: Ending, connection: Any, error: Exception, has_connected: bool) -> bool:
    """Whether a failed message may be sent later. Without `celeriac_hold_results`, only where Celery's worker exits."""
    if reachability.is_full(error) or reachability.is_from_replica(error):  # Redis is out of memory, or is a replica
        return True
    is_lost = isinstance(error, connection.connection_errors) and not isinstance(error, (FrameError, FrameSyntaxError))
    is_refused = reachability.is_refused_for_now(error) or reachability.is_moved(error)  # Redis Cluster's `MOVED`
    return end.holds() and (is_lost or is_refused or not has_connected)


def report_refusal(end: Ending, error: Any) -> None:
    """Has the messenger probe a broker that has refused a running task's write. Meanwhile the worker is not ready.

    Celery's worker exits when Redis is full, so its other tasks stay queued. Here a blocking probe holds them back.
    """
    if (is_full := reachability.is_full(error)) or end.holds():
        probe = writes.Write(writes.BLOCKING_PROBE if is_full else writes.PROBE)
        writes.hand_over(end.app, end.name, end.id, [probe])


def announce_retry(task_id: Any, eta: Any) -> None:
    """Tells the messenger of a retry. No worker holds it while it is queued, so recovery could fail it as lost."""
    if messenger and isinstance(task_id, str):
        with suppress(OSError, ValueError):  # the worker has ended, or a task has forked this process
            messenger.send(("retries", task_id, eta if type(eta) is str else None))
