"""The methods by which Celery's results wait: `get()`, `join_native()` and `iter_native()`."""

from __future__ import annotations

import math
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from logging import getLogger
from time import monotonic
from typing import Any

from celery import states
from celery.backends.base import SyncBackendMixin
from celery.exceptions import TimeoutError
from celery.result import AsyncResult, ResultSet

from ...compat.patch import replace_once
from . import errors
from .errors import Unreachable
from .keys import key_of
from .waiter import Waiter
from .watch import Watch, watch_of

logger = getLogger(__package__)

Meta = dict[str, Any]
#: A call may outlast a shorter timeout, because giving up on it ends the connection of all threads.
CALL_TIMEOUT = 2.0
#: A caller looks for itself if the thread is so late. A signal's handler that waits may hold the server's lock.
STALL = 2.0


class Waiting(SyncBackendMixin):
    """`interval` only paces `on_interval`."""

    broker: Any
    decode_result: Callable[[bytes], Meta]
    _cache: Any
    _ensure_not_eager: Callable[[], None]

    def wait_for_pending(
        self, result: Any, *args: Any, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        result._maybe_set_cache(meta := self.wait_for(result.id, *args, **options))
        if meta["status"] in states.PROPAGATE_STATES and (on_interval := options.get("on_interval")):
            on_interval()  # as on Redis, this raises the error of a parent that has failed
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(self, task_id: Any, *args: Any, **options: Any) -> Meta:
        self._ensure_not_eager()
        ((_, meta),) = self.get_many([task_id], *args, **options)
        return meta

    def iter_native(self, result: Any, timeout: float | None = None, **options: Any) -> Iterator[tuple[Any, Any]]:
        """As in Celery, a nested group comes as the list of its members, for which `join_native` waits in turn."""
        self._ensure_not_eager()
        began = monotonic()
        nested = [one for one in result.results if isinstance(one, ResultSet)]
        singles = [one for one in result.results if not isinstance(one, ResultSet)]
        yield from self.fill(singles, timeout, options)
        if timeout is not None:  # `join_native` waits for these without its timeout
            members = [one for one in members_of(nested) if not one.ignored]
            with closing(self.fill(members, timeout - (monotonic() - began), options)) as outcomes:
                any(meta["status"] in states.PROPAGATE_STATES for _, meta in outcomes)
        yield from ((one.id, one.results) for one in nested)

    def fill(self, results: list[Any], timeout: float | None, options: dict[str, Any]) -> Any:
        """Yields the outcome of each result, and leaves it in that."""
        by_id: dict[Any, list[Any]] = {}
        for one in results:
            if one._cache:
                yield one.id, one._cache
            else:
                by_id.setdefault(one.id, []).append(one)
        for task_id, meta in self.get_many(by_id, timeout, **options):
            for one in by_id[task_id]:
                one._maybe_set_cache(meta)
            yield task_id, meta

    def get_many(
        self,
        task_ids: Iterable[Any],
        timeout: float | None = None,
        interval: float | None = 0.5,
        no_ack: bool = True,
        on_message: Callable[[Meta], Any] | None = None,
        on_interval: Callable[[], Any] | None = None,
        max_iterations: int | None = None,
        READY_STATES: frozenset[str] = states.READY_STATES,
    ) -> Iterator[tuple[Any, Meta]]:
        """Yields each task's id and dict when it has ended. `max_iterations` counts in units of `interval`."""
        ids = {}
        for task_id in task_ids:
            if task_id in self._cache and (meta := self._cache[task_id])["status"] in READY_STATES:
                yield task_id, meta
            else:
                ids[key_of(task_id)] = task_id
        if not ids:
            return
        interval = 0.5 if interval is None else interval
        limit = (max_iterations - 1) * interval if max_iterations else math.inf
        only_final = on_message is None and READY_STATES <= states.READY_STATES
        wait = Wait(watch_of(self.broker.server), ids, only_final, min(limit, math.inf if timeout is None else timeout))
        with closing(wait.states(interval, on_interval)) as arrivals:
            for key, encoded in arrivals:
                if key not in ids:
                    continue
                meta = self.decode_result(encoded)
                if on_message:
                    on_message(meta)
                if meta["status"] in states.READY_STATES:
                    self._cache[ids[key]] = meta
                if meta["status"] in READY_STATES:
                    yield ids.pop(key), meta
                    if not ids:
                        return
        if timeout is not None and timeout < limit:
            raise TimeoutError("The operation timed out.")


def maybe_throw(group: Any, callback: Any = None, propagate: bool = True) -> None:
    """Reads the members at once. `get()` of a chord asks this again and again, and Celery would read each by itself."""
    members = [] if callback else [one for one in group.results if isinstance(one, AsyncResult) and not one._cache]
    backend = members[0].backend if members else None
    if not isinstance(backend, Waiting):
        return celerys_maybe_throw(group, callback, propagate)  # type: ignore[no-any-return]
    members = [one for one in members if one.backend is backend]
    deque(backend.fill(members, None, {"max_iterations": 1}), maxlen=0)
    unfinished = {id(one) for one in members if not one._cache}
    for one in group.results:
        if id(one) not in unfinished:
            one.maybe_throw(propagate=propagate)


celerys_maybe_throw = replace_once(ResultSet, maybe_throw)


def members_of(results: Iterable[Any]) -> Iterator[Any]:
    for one in results:
        yield from members_of(one.results) if isinstance(one, ResultSet) else [one]


class Wait:
    """A wait that blocks its thread. It outlasts an outage, and raises that error only at its end."""

    def __init__(self, watch: Watch, keys: Iterable[str], only_final: bool, seconds: float) -> None:
        self.watch, self.deadline = watch, monotonic() + seconds
        self.waiter = Waiter(keys, self.receive, only_final)
        self.arrivals: deque[tuple[str, bytes]] = deque()
        #: The error of the last look that failed, and its time.
        self.failure: tuple[Exception, float] | None = None
        # It is free when there is news. Unlike an event, it is safe in a signal's handler.
        self.news = threading.Lock()
        self.news.acquire()

    def receive(self, key: str | None, value: bytes | Exception) -> None:
        if isinstance(value, Exception):
            if self.outage() is None and isinstance(value, Unreachable) and self.watch.server.has_logged_in:
                logger.warning("Cannot read results, and will keep trying: %s", value)
            self.failure = (value, monotonic())
        elif key is not None:
            self.arrivals.append((key, value))
        with suppress(RuntimeError):
            self.news.release()

    def outage(self) -> Exception | None:
        """The error of the last look, if that has failed."""
        return self.failure[0] if self.failure and self.failure[1] > self.waiter.looked_at else None

    def states(self, interval: float, on_interval: Callable[[], Any] | None) -> Any:
        """Yields the key and the encoded dict of each new state, until the deadline."""
        waiter, tick = self.waiter, monotonic() + interval
        self.watch.waiters.add(waiter)  # before the first look, whose notification may follow at once
        try:
            self.look()
            if waiter.left and monotonic() < self.deadline:
                self.watch.add(waiter)
            while True:
                is_late = monotonic() >= self.deadline
                if is_late:
                    self.look_at_all()
                while self.arrivals:
                    yield self.arrivals.popleft()
                if (error := self.outage()) and (is_late or not self.may_pass(error)):
                    raise error
                if on_interval and (is_late or monotonic() >= tick):
                    on_interval()
                    tick = monotonic() + max(interval, 0.001)
                if is_late:
                    return
                end = min(self.deadline, tick if on_interval else math.inf, monotonic() + STALL)
                if not self.news.acquire(timeout=max(end - monotonic(), 0)) and self.is_stalled():
                    self.look()
        finally:
            self.watch.waiters.discard(waiter)

    def may_pass(self, error: Exception) -> bool:
        """A server that has never answered is more likely a wrong URL."""
        return isinstance(error, Unreachable) and self.watch.server.has_logged_in

    def is_stalled(self) -> bool:
        return bool(self.waiter.left) and monotonic() > max(self.waiter.looked_at, self.waiter.due) + STALL

    def look_at_all(self) -> None:
        """The last look, so that no task which has ended in time causes a timeout."""
        for _ in range(self.waiter.looks_for_all):
            if self.outage() is None:
                self.look()

    def look(self) -> None:
        try:
            self.watch.look([self.waiter], max(self.deadline, monotonic() + CALL_TIMEOUT))
        except errors.OF_CONNECTION as error:
            self.receive(None, errors.of_store(error))
