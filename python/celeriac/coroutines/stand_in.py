"""Keeps a thread's loop running while that thread, the owner, runs a function of `sync_to_async`.

A quick function only pauses the loop. A slow one may wait for the loop, or the coroutine may have a timeout for it. So
each function has a second thread, its stand-in:

    owner                             stand-in
    stops the loop
    starts the stand-in               waits for `PAUSE`, and ends if the function returns by then
    calls the function                borrows the owner's thread-local values, so coroutines see the same as before
      ...                             runs the loop
    recalls the stand-in, joins it    stops the loop, and ends
    runs the loop again

The function's awaiter learns the outcome only after that, so it goes on in the owner.
"""

from __future__ import annotations

import asyncio
import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ..system import job_signals
from . import database, thread_locals
from .call import Call
from .loops import Loop, current_loop, run_until

#: A function pauses the loop for at most so many seconds.
PAUSE = 0.01
#: Seconds between two checks for a signal whose handler cannot run, because the function is blocked in C code.
WATCH_INTERVAL = 0.25

#: The owner of each stand-in that runs a loop.
_owners: dict[int, int] = {}


def is_possible() -> bool:
    """Whether another thread can run the loop. SQLAlchemy's async queries wait in greenlets, which cannot move."""
    return "sqlalchemy.ext.asyncio" not in sys.modules and thread_locals.can_lend()


@contextmanager
def standing_in(call: Call, loop: Loop) -> Iterator[None]:
    """Surrounds one function in the owner, which has stopped the loop."""
    stand_in, current = StandIn(call, loop), current_loop()
    call.loop_thread = None  # the thread that runs the loop shares the tracer's task stack (`call.py`, `ident`)
    try:
        with suppress(RuntimeError):  # the system allows no more threads, so the loop waits
            stand_in.thread.start()
            if not stand_in.pause:
                stand_in.has_loop.wait()
        if current is not None:  # the function must neither run this loop, nor unset it by `asyncio.run`
            asyncio.set_event_loop(None)
        yield
    finally:
        if current is not None:
            asyncio.set_event_loop(current)
        stand_in.is_recalled.set()
        if stand_in.thread.is_alive():
            loop.call_soon_threadsafe(stand_in.stop)
            stand_in.thread.join()
        stand_in.loan.settle()  # the owner gets the thread-local values that the stand-in has added
        call.loop_thread = stand_in.owner


class StandIn:
    """The owner creates it, and its methods run in the stand-in's thread."""

    def __init__(self, call: Call, loop: Loop) -> None:
        self.call, self.loop = call, loop
        self.owner, self.loan = threading.get_ident(), thread_locals.offer()
        self.thread = threading.Thread(target=self.run, name="EventLoop", daemon=True)
        self.pause = 0 if asgiref_needs_running_loop() else PAUSE
        self.has_loop, self.is_recalled = threading.Event(), threading.Event()
        self.was_signalled = job_signals.is_signalled()  # an earlier signal cancels no query of this function

    def run(self) -> None:
        if self.is_recalled.wait(self.pause):
            return
        self.call.loop_thread = threading.get_ident()
        try:
            # Borrows the owner's thread-local values, except those with connections (`thread_bound`).
            with self.loan.taken(database.thread_bound()), known_to_asgiref_as(self.owner):
                self.loop.call_soon(self.has_loop.set)
                self.loop.call_soon(self.watch_for_signal)
                run_until(self.loop, self.is_recalled.is_set)
        finally:
            self.has_loop.set()  # after an error, the owner must not wait for good

    def stop(self) -> None:
        if threading.current_thread() is self.thread:  # else the stand-in has ended without this callback
            self.loop.stop()

    def watch_for_signal(self) -> None:
        """Cancels the query if a time limit or revoke is signalled. psycopg2 lets no handler run until a query ends."""
        if self.is_recalled.is_set() or self.was_signalled:
            return
        if job_signals.is_signalled():
            # After a grace time, the query is cancelled unless the signal's handler has interrupted the call by then.
            self.call.tracer_thread.cancel_query_later(lambda: self.call.interruption is None)
        else:
            self.loop.call_later(WATCH_INTERVAL, self.watch_for_signal)


def asgiref_needs_running_loop() -> bool:
    """Before 3.9, `async_to_sync` in a function starts another loop if the coroutine's is stopped at that moment."""
    return bool(re.match(r"3\.[0-8]\.", sys.modules["asgiref"].__version__))


def wake_owner(loop: Loop) -> None:
    """Stops the loop, so that the owner looks for work. With a stand-in, the owner does that when its function ends."""
    if threading.get_ident() not in _owners:
        loop.stop()


@contextmanager
def known_to_asgiref_as(owner: int) -> Iterator[None]:
    """Gives this thread the owner's id for asgiref, whose `Local` shows a value only in the thread that has set it."""
    vars(sys.modules["asgiref.local"])["threading"] = Threading()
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
