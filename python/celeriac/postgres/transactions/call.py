"""One explicit call: it collects the tasks that Celery publishes for it, and has the statement that inserts them."""

from __future__ import annotations

import json
import math
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import wraps
from time import monotonic, sleep
from typing import Any

from celery import Celery, _state
from kombu.exceptions import ChannelError, LimitExceeded

from ..broker import COLLECTOR, Broker, broker_at
from ..errors import Overdue
from ..row import MAX_SIZE, Outgoing
from ..waiting import LIMIT
from . import snapshot
from .callbacks import Delay
from .callers import Caller
from .destination import Destination
from .error import TransactionError, no_exchange

#: Its one parameter is a text, which all drivers pass alike. `resumable/orm_hooks.py` knows the comment.
INSERT = """/* celeriac sends tasks */
WITH outgoing AS MATERIALIZED (
    SELECT * FROM json_to_recordset(CAST(CAST(%s AS text) AS json)) AS _ (exchange text, routing_key text,
        envelope text, body text, priority integer, task_id text, stamps text, due float8)
), missing AS (
    SELECT min(exchange) AS name FROM outgoing WHERE exchange <> '' AND NOT @schema@.has_exchange(exchange)
), sent AS (
    SELECT priority, @schema@.send(exchange, routing_key, decode(envelope, 'base64'), decode(body, 'base64'),
        priority, task_id, stamps, due) AS queues
    FROM outgoing WHERE (SELECT name FROM missing) IS NULL
), reached AS (
    SELECT queue, max(priority) AS priority FROM sent, unnest(queues) AS queue GROUP BY queue
)
SELECT CAST(pg_current_xact_id() AS text), name, (SELECT CAST(json_object_agg(queue, priority) AS text) FROM reached)
FROM missing"""


class Call:
    def __init__(self, app: Any, task: Any = None, is_optional: bool = False) -> None:
        """`task` is that whose `delay_on_commit` makes the call. An optional call can leave it to Celery."""
        self.task, self.is_optional = task, is_optional
        self.broker = broker_of(app.pool.connection)
        self.destination = Destination(self.broker)
        self.parent_id = running_task_id()
        #: How many calls of `send_task` are under way. Signal receivers and routers run within the first.
        self.depth = 0
        self.has_ended = self.is_stored = False
        #: The messages as JSON, and the sum of their sizes before that.
        self.rows: list[str] = []
        self.size = 0
        self.events: list[Outgoing] = []
        #: The queues that the caller's snapshot has to show, because a task has a priority there.
        self.needed_queues: set[str] = set()
        #: It is set if the tasks have to wait for callbacks of the commit.
        self.delay: Delay | None = None

    def run(self, caller: Caller, send: Callable[[], Any]) -> Any:
        caller.require_postgres()
        caller.require_transaction()
        self.destination.prepare()
        self.destination.check(caller.fetch(self.destination.question))
        if self.is_optional and self.delay and not self.destination.can_update:
            raise TransactionError(
                "This transaction cannot update its task, which could overtake the callbacks before it"
            )
        try:
            with self.collecting():
                result = send()
        finally:
            self.has_ended = True
        if self.needed_queues:
            snapshot.check_unseen(self.broker.server, caller.fetch(*self.unseen_queues()))
        if self.rows:
            self.conclude(caller.fetch(*self.insert()))
        return result

    @contextmanager
    def collecting(self) -> Iterator[None]:
        """After an exception it goes on collecting, because the thread of a cancelled coroutine still sends."""
        token = COLLECTOR.set(self)
        try:
            yield
            self.has_ended = True
        finally:
            COLLECTOR.reset(token)

    def is_own(self) -> bool:
        """Whether the call itself is sending, and not a receiver, an eager task or what has inherited its context."""
        return self.depth <= 1 and not self.has_ended and running_task_id() == self.parent_id

    def take(self, broker: Broker, message: Outgoing) -> bool:
        if not self.is_own():
            return False
        if message.task_id is None:
            is_event = broker is self.broker and message.routing_key == "task.sent"
            self.events += [message] if is_event else []
            return is_event
        self.require_own(broker)
        if "\0" in message.exchange + message.routing_key:
            raise ChannelError("PostgreSQL takes no name with a null character")
        if self.delay:
            message = self.delay.apply(message, self.destination.now)
        has_snapshot = self.destination.has_snapshot
        for copy in snapshot.routed(broker.server, message) if has_snapshot else [message]:
            self.size += len(copy.envelope) + len(copy.body)
            if self.size > MAX_SIZE:
                raise TransactionError(f"The messages of one call can have {MAX_SIZE} bytes in all")
            if has_snapshot and copy.priority:
                self.needed_queues.add(copy.routing_key)
            binary = {"envelope": b64encode(copy.envelope).decode(), "body": b64encode(copy.body).decode()}
            self.rows.append(json.dumps({**copy._asdict(), **binary}, ensure_ascii=False))
        return True

    def require_own(self, broker: Broker) -> None:
        if broker is not self.broker:
            raise TransactionError(f"All tasks of one call need the same broker, which is {self.broker.server.address}")

    def unseen_queues(self) -> tuple[str, str]:
        """The statement and its parameter."""
        return self.destination.in_schema(snapshot.UNSEEN), json.dumps(list(self.needed_queues), ensure_ascii=False)

    def insert(self) -> tuple[str, str]:
        """The statement and its parameter."""
        return self.destination.in_schema(INSERT), f"[{','.join(self.rows)}]"

    def conclude(self, answer: Any) -> None:
        transaction_id, missing, reached = answer
        if missing is not None:
            raise no_exchange(missing)
        self.is_stored = True
        priorities: dict[str, int] = json.loads(reached or "{}")
        self.broker.commits.watch(transaction_id, set(priorities), self.events)
        for queue in filter(priorities.get, priorities):
            self.broker.check_priorities(queue, math.inf)


def require_postgres(connection: Any, what: str) -> None:
    if connection.transport.driver_type != "postgresql":
        raise TransactionError(f"{what} needs PostgreSQL as the broker, and not {connection.transport.driver_type}")


def broker_of(connection: Any) -> Broker:
    require_postgres(connection, "A send in a transaction")
    connection.transport.address.require_valid()
    return broker_at(connection.transport.address)


def running_task_id() -> Any:
    task = _state.get_current_worker_task()
    return task and task.request.id


def is_sending(task: Any) -> bool:
    """Whether the task's `delay_on_commit` is in one of its methods that send."""
    call = COLLECTOR.get()
    return isinstance(call, Call) and call.task is task and not call.depth and call.is_own()


def send_task(app: Any, /, *args: Any, **options: Any) -> Any:
    if not isinstance(call := COLLECTOR.get(), Call):
        return celerys_send_task(app, *args, **options)
    call.depth += 1
    try:
        # Another kind of broker would take the task at once.
        if call.is_own():
            producer = options.get("producer") or options.get("publisher") or app.pool
            call.require_own(broker_of(options.get("connection") or producer.connection))
            if LIMIT.get() < math.inf and producer is app.pool and not options.get("connection"):
                with free_connection(app) as connection:
                    return celerys_send_task(app, *args, **{**options, "connection": connection})
        return celerys_send_task(app, *args, **options)
    finally:
        call.depth -= 1


def free_connection(app: Any) -> Any:
    """Those who have all of the pool may wait for the caller's place in a pooler. kombu's own wait has no end."""
    while monotonic() < LIMIT.get():
        try:
            return app.pool.acquire(block=False)
        except LimitExceeded:
            sleep(0.002)
    raise Overdue


celerys_send_task = Celery.send_task
Celery.send_task = wraps(celerys_send_task)(send_task)
