"""Keeps a thread's loop running while that thread runs a function of `sync_to_async`.

A quick function only pauses the loop. During a slow one, which may even wait for the loop, another thread runs it. That
one borrows the thread-local values, so coroutines see the same as before. The loop is back before the function's
caller goes on.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cache, partial
from typing import Any

from ..system import job_signals
from . import database, thread_locals
from .call import Call

Loop = asyncio.AbstractEventLoop
Runner = Callable[[Loop, Callable[[], bool]], None]

#: A function pauses the loop for at most so many seconds.
PAUSE = 0.01
#: The seconds between two looks for a signal that the function keeps from its handler.
WATCH_INTERVAL = 0.25

#: The thread for which each stand-in runs a loop.
_owners: dict[int, int] = {}


def obstacle() -> str | None:
    """Why no other thread can run a loop of this process."""
    if "sqlalchemy.ext.asyncio" in sys.modules:  # its queries wait in greenlets
        return "SQLAlchemy's asyncio extension binds the event loop to that thread"
    return None if thread_locals.can_lend() else "this Python cannot share thread-local values with the event loop"


@contextmanager
def stand_by(call: Call, loop: Loop, run_until: Runner) -> Iterator[Callable[[], AbstractContextManager[None]]]:
    """Gives what surrounds each function of the call. A call without functions starts no thread."""
    timer = ThreadPoolExecutor(1, "LoopTimer")
    try:
        yield partial(standing_in, call, loop, run_until, timer)
    finally:
        timer.shutdown(wait=False)


@contextmanager
def standing_in(call: Call, loop: Loop, run_until: Runner, timer: Executor) -> Iterator[None]:
    """Surrounds a function, while the loop is stopped. `timer` saves a quick function the start of a thread."""
    owner, loan = threading.get_ident(), thread_locals.offer()
    has_returned, is_recalled = threading.Event(), threading.Event()
    #: The first to take it decides whether the loop moves.
    decision = threading.Lock()
    was_signalled = job_signals.is_signalled()

    def run_if_slow() -> None:
        if not has_returned.wait(PAUSE) and decision.acquire(blocking=False):
            (thread := threading.Thread(target=run, name="EventLoop", daemon=True)).start()
            thread.join()

    def run() -> None:
        call.loop_thread = threading.get_ident()
        with loan.taken(database.thread_bound()), known_to_asgiref_as(owner):
            loop.call_soon(watch)
            run_until(loop, is_recalled.is_set)

    def watch() -> None:
        """A driver such as psycopg2 lets no signal handler run until its query ends."""
        if has_returned.is_set() or was_signalled:
            return
        if job_signals.is_signalled():
            call.tracer_thread.cancel_query_later(lambda: call.interruption is None)
        else:
            loop.call_later(WATCH_INTERVAL, watch)

    def recall() -> None:
        is_recalled.set()
        loop.stop()

    call.loop_thread = running = None
    try:
        with suppress(RuntimeError):  # the system allows no more threads, so the loop waits
            running = timer.submit(run_if_slow)
        with hidden_loop():
            yield
    finally:
        has_returned.set()
        if not decision.acquire(blocking=False) and running is not None:
            loop.call_soon_threadsafe(recall)
            running.exception()
            loan.settle()
        call.loop_thread = owner


@contextmanager
def hidden_loop() -> Iterator[None]:
    """The function must neither run the thread's current loop, nor unset it by `asyncio.run`."""
    if (loop := current_loop()) is None:
        yield
        return
    asyncio.set_event_loop(None)
    try:
        yield
    finally:
        asyncio.set_event_loop(loop)


def current_loop() -> Loop | None:
    if sys.version_info < (3, 14):  # `get_event_loop` would create one
        return getattr(getattr(asyncio.get_event_loop_policy(), "_local", None), "_loop", None)
    with suppress(RuntimeError):
        return asyncio.get_event_loop()
    return None


@contextmanager
def known_to_asgiref_as(owner: int) -> Iterator[None]:
    """asgiref's `Local` shows a value only in the thread that has set it."""
    follow_stand_ins()
    _owners[threading.get_ident()] = owner
    try:
        yield
    finally:
        del _owners[threading.get_ident()]


class Threading:
    """The module `threading`, as `asgiref.local` sees it."""

    def __getattr__(self, name: str) -> Any:
        return getattr(threading, name)

    @staticmethod
    def get_ident() -> int:
        return _owners.get(ident := threading.get_ident(), ident)


@cache
def follow_stand_ins() -> None:
    vars(sys.modules["asgiref.local"])["threading"] = Threading()
