"""Turns the signal of a time limit into an interruption of the coroutine.

The pool's handler raises wherever the thread is, which is mostly in the loop's own code. So its exception is given to
the loop instead. If a coroutine blocks the loop, or a function of `sync_to_async` holds the thread (`tracer_thread`),
a helper thread repeats the signal, and the handler then raises the exception within the blocking code.
"""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from _thread import allocate_lock, start_new_thread
from collections.abc import Iterator
from contextlib import contextmanager
from time import sleep
from types import FrameType
from typing import Any

from .call import Call

#: SIGUSR1 brings a soft limit to a pool's process. SIGURG brings all interruptions in the pool solo.
SIGNALS = (signal.SIGUSR1, signal.SIGURG)
#: After this many seconds in which the loop has not run `deliver`, it counts as blocked.
BLOCKED_AFTER = 0.1


@contextmanager
def interrupting(call: Call, loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Wraps the pool's handlers of `SIGNALS`, if it has any. Python lets only the main thread set handlers."""
    is_main = threading.current_thread() is threading.main_thread()
    handlers = [Handler(each, call, loop) for each in SIGNALS if is_main and callable(signal.getsignal(each))]
    try:
        for handler in handlers:
            signal.signal(handler.number, handler)
        yield
    finally:
        for handler in handlers:
            handler.remove()


class Handler:
    def __init__(self, number: int, call: Call, loop: asyncio.AbstractEventLoop) -> None:
        self.number, self.call, self.loop = number, call, loop
        self.original: Any = signal.getsignal(number)
        #: The exception of the pool's handler, until the loop delivers it to the coroutine.
        self.error: BaseException | None = None
        self.is_repeated = False  # whether the next signal comes from `repeat`
        self.repeating = allocate_lock()  # keeps `repeat` from sending a signal after `remove`

    def __call__(self, number: int, frame: FrameType | None) -> None:
        if self.is_repeated:
            self.is_repeated = False
            self.raise_if_blocked(frame)
            return
        try:
            self.original(number, frame)
        except BaseException as error:
            self.error = error.with_traceback(None)
            self.loop.call_soon_threadsafe(self.deliver)
            if self.call.tracer_thread:
                self.call.tracer_thread.interrupt(error)
            start_new_thread(self.repeat, ())

    def deliver(self) -> None:
        error, self.error = self.error, None
        if error is not None:
            self.call.interrupt(error)

    def repeat(self) -> None:
        while True:
            sleep(BLOCKED_AFTER)
            with self.repeating:
                if self.error is None and not self.is_function_interrupted():
                    return
                self.is_repeated = True
                os.kill(os.getpid(), self.number)

    def is_function_interrupted(self) -> bool:
        """Whether the running function of `sync_to_async` has yet to get its exception."""
        return bool(self.call.tracer_thread and self.call.tracer_thread.is_interrupted())

    def raise_if_blocked(self, frame: FrameType | None) -> None:
        """Raises the pending exception, unless the signal has hit asyncio, asgiref or this package."""
        module = module_of(frame)
        # The loop does not run in this thread now, so a function of `sync_to_async` holds the thread.
        if self.call.tracer_thread and asyncio._get_running_loop() is not self.loop:
            # A nested `async_to_sync` has to serve its coroutine, which is being cancelled.
            waiter = module_of(frame.f_back) if frame and module == "threading" else module
            if not waiter.startswith(("asgiref.", __package__)):
                self.call.tracer_thread.raise_if_interrupted()
            return
        error, task = self.error, asyncio.current_task(self.loop)
        # In `selectors` and outside of any asyncio task, the loop is only waiting for I/O, and is not blocked.
        if error is None or module.startswith(("asyncio.", __package__)) or (module == "selectors" and task is None):
            return
        if task is not None and task is self.call.task:
            self.error = None  # the Celery task's own coroutine gets it here, so `deliver` must not repeat it
        raise error

    def remove(self) -> None:
        with self.repeating:
            self.error = None
        current: Any = signal.getsignal(self.number)
        if current is self:
            signal.signal(self.number, self.original)


def module_of(frame: FrameType | None) -> str:
    return str(frame and frame.f_globals.get("__name__"))
