"""Receives the results of `rpc://` for `aio.wait`. These *replies* come in one queue for all threads of an app."""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from weakref import WeakValueDictionary

from celery import states, uuid
from kombu import Consumer, Queue
from kombu.common import maybe_declare

from .results import Detached, members, unsubscribed
from .watcher import Outcome, Watcher, has_ended

#: How many replies are kept although no result object refers to them. Celery's buffer has the same size.
RECENT = 8192
#: Seconds for which the queue outlasts its connection. Celery's queue ends with it, which loses replies.
EXPIRES = 600


class Reply(Detached):
    """The backend of one task's result objects, which holds its last reply."""

    outcome: Outcome = {"status": states.PENDING, "result": None}

    def get_task_meta(self, *_: Any, **__: Any) -> dict[str, Any]:
        if isinstance(self.outcome, Exception):
            raise self.outcome
        return dict(self.outcome)


class Replies(Watcher):
    """`Watcher` runs `watch` in a thread, and calls `on_wanted` for a task's first waiter. `deliver` wakes waiters."""

    def __init__(self, backend: Any) -> None:
        super().__init__(backend)
        name = uuid()
        self.queue = Queue(name, backend.exchange, name, expires=EXPIRES)
        self.replies: WeakValueDictionary[str, Reply] = WeakValueDictionary()
        self.recent: deque[Reply] = deque(maxlen=RECENT)

    def send(self, signature: Any, options: dict[str, Any], callers_queue: str) -> Any:
        """Sends the signature with the shared queue as `reply_to`. `callers_queue` is that of the calling thread."""
        # This list keeps the replies alive: the first ones to a large group arrive before its last task is sent.
        expected = []

        def on_task_call(producer: Any, task_id: str) -> None:
            reply = self._reply(task_id)
            reply.outcome = Reply.outcome  # The app may use an id again.
            expected.append(reply)
            maybe_declare(self.queue(producer.channel), retry=True)

        self.start()
        self.app._local.oid = self.queue.name  # Celery uses it as `reply_to`
        self._redirect(signature, callers_queue)
        with unsubscribed(self.app.backend, on_task_call):  # replaces the backend's hook, for this thread
            result = signature.apply_async(**options)
        for member in members(result, with_parents=True):
            member.backend = self._reply(member.id)
        return result

    def on_wanted(self, task_id: str) -> None:
        self.deliver(task_id, self._reply(task_id).outcome)

    def is_needed(self) -> bool:
        """Replies arrive whether or not anyone waits."""
        return True

    def watch(self) -> Iterator[None]:
        connection = self.app.connection_for_write(heartbeat=self.app.conf.broker_heartbeat)
        self.connection_errors = connection.connection_errors
        try:
            channel = connection.default_channel
            Consumer(channel, [self.queue], on_message=self._receive, accept=self.backend.accept).consume()
            while True:
                yield
                with suppress(socket.timeout):
                    connection.drain_events(timeout=1)
                connection.heartbeat_check()
        finally:
            connection.collect()

    def _receive(self, message: Any) -> None:
        outcome = self.read(lambda each: self.backend.meta_from_decoded(each.decode()), message)
        task_id = message.properties.get("correlation_id")
        if not isinstance(outcome, Exception):
            task_id = outcome.get("task_id", task_id)
        reply = self._reply(task_id)
        if not has_ended(reply.outcome):
            reply.outcome = outcome
            self.recent.append(reply)
            self.deliver(task_id, outcome)
        message.ack()

    def _reply(self, task_id: str) -> Reply:
        with self.lock:
            return self.replies.setdefault(task_id, Reply(self.backend))

    def _redirect(self, signature: Any, callers_queue: str) -> None:
        """Points the replies of a frozen signature to the shared queue. `freeze()` chose the queue of its thread."""
        if signature["options"].get("reply_to") == callers_queue:
            signature["options"]["reply_to"] = self.queue.name
        for member in getattr(signature, "tasks", ()):
            if isinstance(member, dict):
                self._redirect(member, callers_queue)
