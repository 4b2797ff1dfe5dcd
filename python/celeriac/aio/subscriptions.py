"""Watches results in Redis for `aio.wait`: one connection hears which keys have changed, and another reads them."""

from __future__ import annotations

import selectors
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from time import monotonic
from typing import Any

from .watcher import BATCH, Watcher, batches

#: Seconds between two *sweeps*, which ping Redis and read all awaited keys, in case an announcement was lost.
SWEEP = 5.0


def is_plain_redis(backend: type) -> bool:
    """Whether `Subscriber` can read this class's keys: not if it overrides how to connect or read, as to decrypt."""
    for base in backend.__mro__:
        if (base.__module__, base.__name__) == ("celery.backends.redis", "RedisBackend"):
            return True
        if vars(base).keys() & {"client", "_create_client", "get", "mget", "get_task_meta", "_get_task_meta_for"}:
            break
    return False


class Subscriber(Watcher):
    def __init__(self, backend: Any) -> None:
        super().__init__(backend)
        self.to_subscribe: dict[str, None] = {}
        self.to_unsubscribe: set[str] = set()
        self.woken, self.waker = socket.socketpair()
        self.woken.setblocking(False)
        self.waker.setblocking(False)

    def on_wanted(self, task_id: str) -> None:
        self._wake()
        self.to_subscribe[task_id] = None

    def on_unwanted(self, task_id: str) -> None:
        if task_id in self.to_subscribe:
            del self.to_subscribe[task_id]
        else:
            self._wake()
            self.to_unsubscribe.add(task_id)

    def watch(self) -> Iterator[None]:
        with self.lock:
            self.to_subscribe, self.to_unsubscribe = dict.fromkeys(self.receivers), set()
        # A read is safe to repeat, so a silent connection need not hold up all waits for Celery's two minutes.
        own = {"max_connections": None, "socket_timeout": 2 * SWEEP}
        client = self.backend._create_client(**self.backend.connparams | own)
        try:
            with closing(client.pubsub()) as pubsub:
                yield from self._listen(client, pubsub)
        finally:
            # The app's backend may share the pool, so only idle connections close. Some pools lack the parameter.
            with suppress(TypeError):
                client.connection_pool.disconnect(inuse_connections=False)

    def _listen(self, client: Any, pubsub: Any) -> Iterator[None]:
        """Reads each key that changes, and all keys every `SWEEP`. Raises if a ping has no answer by the next sweep."""
        channels: dict[bytes, str] = {}
        next_sweep, is_answered = monotonic() + SWEEP, True
        while self.is_needed():
            self._update(pubsub, channels)
            changed: list[str] = []
            while pubsub.connection and len(changed) < BATCH and pubsub.connection.can_read(timeout=0):
                # `get_message()` reads nothing while redis-py believes that there is no subscription.
                message, is_answered = pubsub.handle_message(pubsub.parse_response(block=False)), True
                # A confirmed subscription counts as a change, since the result may have been stored before it.
                if message and message["type"] in ("subscribe", "message") and message["channel"] in channels:
                    changed.append(channels[message["channel"]])
                    yield
            if monotonic() < next_sweep:
                self._fetch(client, changed)
            elif is_answered:
                self._fetch(client, list(self.receivers))
                if channels:
                    # A repeated subscription serves as the ping, because `PING` would need a further permission.
                    pubsub.subscribe(next(iter(channels)))
                next_sweep, is_answered = monotonic() + SWEEP, not channels
            else:
                raise ConnectionError(f"Redis has not answered for {SWEEP:g} s")
            self._sleep(pubsub.connection, next_sweep - monotonic())

    def _update(self, pubsub: Any, channels: dict[bytes, str]) -> None:
        with suppress(BlockingIOError):
            self.woken.recv(4096)
        with self.lock:
            wanted, unwanted = self.to_subscribe, self.to_unsubscribe
            self.to_subscribe, self.to_unsubscribe = {}, set()
        key_of = self.backend.get_key_for_task
        if old := [key for key in map(key_of, unwanted.difference(wanted)) if channels.pop(key, None)]:
            pubsub.unsubscribe(*old)
        if new := {key_of(task_id): task_id for task_id in wanted}:
            channels.update(new)
            pubsub.subscribe(*new)

    def _fetch(self, client: Any, ids: list[str]) -> None:
        for batch in batches(list(dict.fromkeys(ids))):
            # A cluster behind one address refuses `MGET` for the keys of several slots.
            reads = client.pipeline(transaction=False)
            for task_id in batch:
                reads.get(self.backend.get_key_for_task(task_id))
            for task_id, stored in zip(batch, reads.execute()):
                if stored:
                    self.deliver(task_id, self.read(self.backend.decode_result, stored))

    def _sleep(self, connection: Any, seconds: float) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(self.woken, selectors.EVENT_READ)
            if connection:
                if connection.can_read(timeout=0):
                    return
                selector.register(connection._sock, selectors.EVENT_READ)
            selector.select(seconds)

    def _wake(self) -> None:
        """Ends `_sleep`. While a change is pending, an earlier call has already sent the byte."""
        if not self.to_subscribe and not self.to_unsubscribe:
            with suppress(BlockingIOError):
                self.waker.send(b".")
