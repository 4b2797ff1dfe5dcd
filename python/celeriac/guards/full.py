"""Has a task wait in its slot while its broker is a full Redis that refuses its result or its messages.

Celery's worker exits when its broker is full, and cannot start until there is room, so its other tasks stay queued.
Here the waiting tasks keep them queued. That is no cure, so it works with any `celeriac_delivery`.

If queued tasks fill the server, only running them makes room. The wait then has a limit.
"""

from __future__ import annotations

import sys
import threading
import time
from contextlib import suppress
from typing import Any

from celery._state import _task_stack
from celery.utils.log import worker_logger
from kombu import Producer

from ..messenger import worker_page
from ..messenger.worker_page import FULL_SEEN, FULL_SINCE, IS_DRAINING
from .outage import OUTAGE, Call
from .reachability import answers_in

#: The seconds between two questions to a full broker.
PAUSE = 0.5
#: With this share of the server's memory, the app's queues count as what fills it.
BACKLOG_SHARE = 0.1
#: The nanoseconds for which tasks wait in that case.
MAX_WAIT = 10 * 10**9
#: A server that is full again within this time (in nanoseconds) has been full all the time.
RELAPSE = 60 * 10**9


def install(app: Any) -> None:
    BROKER.reset()
    if any(kind in str(app.conf.broker_read_url) for kind in ("redis", "sentinel")):
        redis = sys.modules.get("celery.backends.redis")
        stores_in_redis = redis and isinstance(app.backend, redis.RedisBackend)
        BROKER.writers = (Producer, type(app.backend)) if stores_in_redis else (Producer,)


def wait_for_room(writer: Any, write: Call) -> Any:
    """Repeats a write of a producer or a result backend until the broker takes it."""
    is_repeated = False
    while True:
        try:
            return write()
        except Exception as error:
            if not (isinstance(writer, BROKER.writers) and is_refused(writer, error) and may_wait()):
                raise
            # A broker that has room may have got it just now, so each write has a second attempt.
            if not wait(_task_stack.top.app) and is_repeated:
                raise
        is_repeated = True
        if has_closed_channel(writer):
            writer.revive(writer.connection)


def wait(app: Any) -> bool:
    """Returns whether it has waited."""
    if not BROKER.is_worth_waiting_for(app):
        return False
    with OUTAGE.pausing_time_limits():
        while BROKER.is_worth_waiting_for(app):
            time.sleep(PAUSE)
    return True


def is_refused(writer: Any, error: Exception) -> bool:
    """kombu reconnects after a refused declaration. If the next one succeeds, it sends by the old channel."""
    return is_full(error) or (isinstance(error, AttributeError) and has_closed_channel(writer))


def has_closed_channel(writer: Any) -> bool:
    with suppress(Exception):  # a producer may connect for its channel
        return isinstance(writer, Producer) and writer.channel.closed is True and writer.connection is not None
    return False


def is_full(error: BaseException) -> bool:
    return any("maxmemory" in answer for answer in answers_in(error))


def may_wait() -> bool:
    """Only a task has a slot. A wait within an event loop would hold up all its coroutines."""
    if asyncio := sys.modules.get("asyncio"):
        with suppress(RuntimeError):
            asyncio.get_running_loop()
            return False
    return _task_stack.top is not None and not OUTAGE.held.is_own_thread()


class Broker:
    """Asks the broker for all tasks of a process."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.lock = threading.Lock()
        #: The classes whose writes may go to the broker's server. There are none unless that is Redis.
        self.writers: tuple[Any, ...] = ()
        #: Until when the broker counts as full without a question.
        self.full_until = 0.0

    def is_worth_waiting_for(self, app: Any) -> bool:
        """It is not if only another server is full, because Celery's worker goes on then."""
        with self.lock:
            if time.monotonic() >= self.full_until:
                if not self.ask(app):
                    return False
                self.full_until = time.monotonic() + PAUSE
            return not worker_page.fields[IS_DRAINING]

    def ask(self, app: Any) -> bool:
        """Returns whether it is full. Waiting tasks may hold all connections of the app's pool."""
        with suppress(Exception), app.connection_for_read() as connection:
            channel = connection.channel()
            with channel.conn_or_acquire() as client:
                if refuses_writes(channel, client):
                    is_overdue = note_full() >= MAX_WAIT
                    note_draining(is_overdue and has_backlog(app, channel, client))
                    return True
        return False


BROKER = Broker()


def refuses_writes(channel: Any, client: Any) -> bool:
    """This write changes nothing, and every user that may run a worker may make it."""
    try:
        client.zadd(channel.unacked_index_key, {"": 0}, xx=True)
    except Exception as error:
        return is_full(error)
    return False


def has_backlog(app: Any, channel: Any, client: Any) -> bool:
    """Whether running tasks can make room. If the server does not tell, a wait might never end."""
    steps = [f"{channel.sep}{step}" if step else "" for step in channel.priority_steps]
    keys = [channel.unacked_key, *(f"{queue}{step}" for queue in list(app.amqp.queues) for step in steps)]
    try:
        with client.pipeline(transaction=False) as pipeline:
            for key in keys:
                pipeline.memory_usage(f"{channel.global_keyprefix}{key}")
            backlog = sum(size or 0 for size in pipeline.execute())
        return bool(backlog >= BACKLOG_SHARE * client.info("memory")["used_memory"])
    except Exception:
        return True


def note_full() -> int:
    """Returns for how many nanoseconds the worker has known it."""
    fields, now = worker_page.fields, time.monotonic_ns()
    seen, fields[FULL_SEEN] = fields[FULL_SEEN], now
    if not seen or now - seen > RELAPSE:
        fields[FULL_SINCE], fields[IS_DRAINING] = now, 0
        worker_logger.error("Redis is full, so tasks wait until it takes their results and messages")
    return now - fields[FULL_SINCE]


def note_draining(is_draining: bool) -> None:
    was_draining, worker_page.fields[IS_DRAINING] = worker_page.fields[IS_DRAINING], int(is_draining)
    if is_draining and not was_draining:
        worker_logger.error("Queued tasks may be what fills Redis, so they run although it refuses their writes")
