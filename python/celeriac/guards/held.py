"""Holds the writes that an unreachable result store has missed. A thread repeats them in order, so no slot waits."""

from __future__ import annotations

import pickle
import threading
import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from celery._state import _task_stack
from celery.utils.log import get_logger

from . import reachability

#: The most writes that a process holds, and the most bytes of their results and arguments.
MAX_WRITES, MAX_BYTES = 10_000, 64 << 20
#: After so many errors of a store that can be read, it is the write that can never succeed.
MAX_REFUSALS = 5
#: The pause between two attempts, in seconds.
PAUSE = 1.0
#: The seconds for which a process that exits goes on trying. The messenger kills it after 5.
EXIT_TIMEOUT = 3.0


class Write(NamedTuple):
    backend: Any
    task: Any
    request: Any
    call: Callable[[], Any]
    size: int
    is_repeatable: bool = True


class HeldWrites:
    """`count` gets 1 when the first write waits, and -1 when the last one is done."""

    def __init__(self, count: Callable[[int], None]) -> None:
        self.count = count
        self.writes: dict[Hashable, Write] = {}
        self.bytes = 0
        #: Whether the last attempt has failed.
        self.is_store_down = False
        self.thread: threading.Thread | None = None
        self.lock = threading.Lock()

    def is_own_thread(self) -> bool:
        return self.thread is not None and self.thread is threading.current_thread()

    def has_write_of(self, request: Any) -> bool:
        return any(write.request.id == request.id for write in list(self.writes.values()))

    def add(self, write: Write, key: Hashable = None) -> bool:
        """It replaces a write with the same key. Returns false if there is no room."""
        with self.lock:
            if len(self.writes) >= MAX_WRITES or self.bytes + write.size > MAX_BYTES:
                return False
            if self.thread is None:
                thread = threading.Thread(target=self.run, name="celeriac-results", daemon=True)
                thread.start()
                self.thread, self.is_store_down = thread, True
                self.count(1)
            self.remove(key)
            self.writes[key or object()] = write
            self.bytes += write.size
            return True

    def finish(self) -> None:
        """Call it before the process exits."""
        if thread := self.thread:
            thread.join(EXIT_TIMEOUT)
        for label in dict.fromkeys(map(label_of, list(self.writes.values()))):
            get_logger("celery.worker").error("The result of %s is lost: the result store is unreachable", label)

    def remove(self, key: Hashable) -> None:
        if write := self.writes.pop(key, None):
            self.bytes -= write.size

    def run(self) -> None:
        write = None
        while first := self.first():
            key, write = first
            try:
                with as_current(write.task, write.request):
                    self.repeat(write)
            except Exception:
                get_logger("celery.worker").exception("Cannot store the result of %s", label_of(write))
            with self.lock:
                self.is_store_down = False
                if self.writes.get(key) is write:
                    self.remove(key)
        if write and (connection := reachability.django_connection(write.backend)):
            with suppress(Exception):
                connection.close()

    def first(self) -> tuple[Hashable, Write] | None:
        """Without one, the thread ends."""
        with self.lock:
            if not self.writes:
                self.thread = None
                self.count(-1)
            return next(iter(self.writes.items()), None)

    def repeat(self, write: Write) -> None:
        refusals = 0
        while True:
            try:
                write.call()
                return
            except Exception as error:
                if refusals >= MAX_REFUSALS or not (write.is_repeatable and reachability.is_unreachable(error)):
                    raise
                # A replica can be read for as long as the address leads to it.
                is_replica = reachability.is_from_replica(error)
            self.is_store_down = is_replica or not reachability.can_read(write.backend)
            refusals = 0 if self.is_store_down else refusals + 1
            time.sleep(PAUSE)


def label_of(write: Write) -> str:
    return f"{write.task.name}[{write.request.id}]"


def size_of(*values: Any) -> int:
    try:
        return len(pickle.dumps(values))
    except Exception:  # the number of writes bounds these
        return 0


@contextmanager
def as_current(task: Any, request: Any) -> Iterator[None]:
    """A chord's body gets its parent, root and priority from the current task."""
    _task_stack.push(task)
    task.request_stack.push(request)
    try:
        yield
    finally:
        task.request_stack.pop()
        _task_stack.pop()
