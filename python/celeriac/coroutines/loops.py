"""Keeps an event loop for each thread that runs coroutines, because an app's clients work on only one loop.

A thread checks its loop out for one coroutine, and checks it in afterwards. So the loop is either *in use* or *idle*,
and synchronous tasks never find it running. Its `Origin` says what the end of the process does with an idle one.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from enum import Enum, auto
from functools import cache
from time import monotonic
from typing import Any, NamedTuple

from celery._state import _task_stack
from celery.signals import worker_process_shutdown
from celery.utils.log import worker_logger

from . import database, lifespans
from .call import Call

Loop = asyncio.AbstractEventLoop

#: How long the end of a process waits for its loops, and then for each further step, in seconds.
CLOSE_TIMEOUT, MIN_WAIT = 10, 0.1


class Origin(Enum):
    #: The worker has created it, and closes it.
    CREATED = auto()
    #: The app has set it for the thread. It stays open, because the app may use it in `worker_process_shutdown`.
    ADOPTED = auto()
    #: A fork has inherited it. To use or free it would remove the parent's sockets from the selector that both share.
    INHERITED = auto()


class IdleLoop(NamedTuple):
    origin: Origin
    #: The thread that has used it last.
    thread: threading.Thread


#: A loop that is in use has no entry. `pop` is atomic, so only one thread gets a loop.
_idle: dict[Loop, IdleLoop] = {}


@contextmanager
def checked_out(call: Call) -> Iterator[Loop]:
    (loop, origin), pid = reuse() or adopt_or_create(call), os.getpid()
    try:
        yield loop
    finally:
        database.detach(loop)  # the app's own coroutines get asgiref's thread for `sync_to_async` again
        if os.getpid() == pid:  # else the task has forked
            _idle[loop] = IdleLoop(origin, threading.current_thread())


def reuse() -> tuple[Loop, Origin] | None:
    """This thread's last loop, or else that of an ended thread: a server may make each eager call in a new one."""
    idle = idle_loops(Origin.CREATED, Origin.ADOPTED)
    own = [loop for loop, entry in idle.items() if entry.thread is threading.current_thread()]
    for loop in reversed(own or [loop for loop, entry in idle.items() if not entry.thread.is_alive()]):
        if not loop.is_running() and (entry := _idle.pop(loop, None)):
            if not loop.is_closed():
                return loop, entry.origin
            database.forget(loop)  # ends its threads for `sync_to_async`
    return None


def adopt_or_create(call: Call) -> tuple[Loop, Origin]:
    """Takes the loop that the app has set for this thread, if it is usable and a worker runs the task, or a new one."""
    worker_process_shutdown.connect(close_idle)
    is_in_worker = not call.is_eager or any(is_delivered(task.request) for task in _task_stack.stack)
    if not is_in_worker or asyncio._get_running_loop():  # a test's loop may end before the next call
        return asyncio.new_event_loop(), Origin.CREATED
    current = current_loop()
    if current is not None and not current.is_closed():
        if current.is_running() or current in idle_loops(Origin.INHERITED):
            return asyncio.new_event_loop(), Origin.CREATED
        close_lifespans_before_app()
        return current, Origin.ADOPTED
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    return loop, Origin.CREATED


def idle_loops(*origins: Origin) -> dict[Loop, IdleLoop]:
    return {loop: entry for loop, entry in _idle.copy().items() if entry.origin in origins}


def is_delivered(request: Any) -> bool:
    return not (request.is_eager or request.called_directly)


def current_loop() -> Loop | None:
    if sys.version_info < (3, 14):  # `get_event_loop` would create one
        return getattr(getattr(asyncio.get_event_loop_policy(), "_local", None), "_loop", None)
    with suppress(RuntimeError):
        return asyncio.get_event_loop()
    return None


def run_until(loop: Loop, is_done: Callable[[], bool]) -> None:
    """Runs the loop, whatever its tasks raise, until it is stopped and `is_done`."""
    while not is_done():
        try:
            loop.run_forever()
        except (SystemExit, KeyboardInterrupt) as error:
            log_escape(error)


def log_escape(error: BaseException) -> None:
    worker_logger.error("A coroutine or callback raised %r; the event loop goes on", error, exc_info=error)


def close_idle(**_: Any) -> None:
    if asyncio._get_running_loop():  # a signal handler ends the process from within another loop
        return
    since = monotonic()
    for loop in idle_loops(Origin.CREATED, Origin.ADOPTED):
        if entry := _idle.pop(loop, None):
            close(loop, entry.origin, since)


def close(loop: Loop, origin: Origin = Origin.CREATED, since: float | None = None) -> None:
    """Closes the app's resources (`celeriac.lifespan`) before the background tasks that they may need, then the loop.

    The timeout counts from `since`, so loops that close together share it.
    """
    deadline = (since or monotonic()) + CLOSE_TIMEOUT
    if loop.is_closed() or loop.is_running():
        return
    close_lifespans(loop, deadline)
    wait(loop, {task for task in asyncio.all_tasks(loop) if task.cancel()}, deadline)
    wait(loop, {loop.create_task(loop.shutdown_asyncgens())}, deadline)
    database.forget(loop)
    if origin is Origin.CREATED and loop is not current_loop():  # else the app's `atexit` handlers may use it
        loop.close()


def close_lifespans(loop: Loop, deadline: float) -> None:
    database.attach_again(loop)  # undoes `detach`, so that lifespans use the tasks' threads for `sync_to_async`
    wait(loop, {closing := loop.create_task(lifespans.close_all())}, deadline)
    if not closing.done():
        worker_logger.warning("A lifespan has not closed within %d s", CLOSE_TIMEOUT)


def wait(loop: Loop, tasks: set[Any], deadline: float) -> None:
    if tasks:
        waiting = loop.create_task(asyncio.wait(tasks, timeout=max(deadline - monotonic(), MIN_WAIT)))
        waiting.add_done_callback(lambda _: loop.stop())
        run_until(loop, waiting.done)


@cache
def close_lifespans_before_app() -> None:
    """Puts a receiver first in `worker_process_shutdown`, because one of the app may close an adopted loop."""
    worker_process_shutdown.connect(close_lifespans_of_adopted)
    worker_process_shutdown.receivers.insert(0, worker_process_shutdown.receivers.pop())


def close_lifespans_of_adopted(**_: Any) -> None:
    for loop in () if asyncio._get_running_loop() else idle_loops(Origin.ADOPTED):
        if not loop.is_closed() and not loop.is_running():
            close_lifespans(loop, monotonic() + CLOSE_TIMEOUT)


def mark_inherited() -> None:
    for loop in filter(None, (*_idle, current_loop())):
        _idle[loop] = IdleLoop(Origin.INHERITED, threading.current_thread())


atexit.register(close_idle)
os.register_at_fork(after_in_child=mark_inherited)
