"""Tells the messenger every second whether the shared event loop moves (`crates/python/src/host/child/event_loop.rs`).

The delay of a callback does not tell a blocked loop from one with thousands of runnable coroutines. So a loop counts as
blocked only if it also stays in one *step*: the same task or callback. If no report comes, something holds the GIL.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from contextlib import suppress
from itertools import takewhile
from typing import Any

from .. import wire
from ..coroutines.call import CURRENT, call_of
from ..messenger.live_stacks import MAX_LENGTH, Frames, describe, is_wrapper, outermost_first
from ..system.stacks import frames_of_threads

INTERVAL = 1.0
#: The innermost frames that are shown. They have to fit into a packet.
MAX_FRAMES = 20


class LoopWatch:
    def __init__(self, loop: asyncio.AbstractEventLoop, packets: wire.Packets) -> None:
        self.loop = loop
        self.has_answered = True
        #: The loop's own frames, which call each callback. `look` finds the loop's thread by them, and cuts them off.
        self.base: Frames = []
        #: The task of asyncio, or the frame of the callback, that the last look has found.
        self.step: object = None
        self.stopped = threading.Event()
        packets.send(self.look())  # before any task can block the loop
        threading.Thread(target=self.run, args=(packets,), name="LoopWatch", daemon=True).start()

    def stop(self) -> None:
        self.stopped.set()

    def run(self, packets: wire.Packets) -> None:
        while not self.stopped.wait(INTERVAL):
            with suppress(Exception):  # the end of this thread would fail the health check for good
                packets.send(self.look())

    def answer(self) -> None:
        self.base = outermost_first(sys._getframe(1))
        self.has_answered = True

    def look(self) -> tuple[str, ...]:
        """The next message: `("loop",)` if the loop moves, or else that with a description and a stack."""
        if self.has_answered:
            self.has_answered, self.step = False, None
            with suppress(RuntimeError):  # the loop is closed, as the next look says
                self.loop.call_soon_threadsafe(self.answer)
            return ("loop",)
        if not self.loop.is_running():
            return "loop", "the event loop has ended", ""
        task = asyncio.current_task(self.loop)
        frames = next((each for each in map(outermost_first, frames_of_threads()) if each[0] in self.base), [])
        below = list(takewhile(lambda frame: any(frame.f_code is each.f_code for each in self.base), frames))
        frames = frames[len(below) :]
        before, self.step = self.step, task or next(iter(frames), None)
        if self.step is not before:
            return ("loop",)
        return "loop", f"{name_of(task, below)} blocks the event loop", stack_of(frames)


def name_of(task: asyncio.Task[Any] | None, below: Frames) -> str:
    """Names what blocks the loop. The context of asyncio's running handle tells which Celery task has started it."""
    handles = (frame.f_locals["self"] for frame in below if frame.f_code is asyncio.Handle._run.__code__)
    if call := call_of(task) or next((handle._context.get(CURRENT) for handle in handles), None):
        return f"task {call.name}[{call.id}]"[:MAX_LENGTH].encode(errors="backslashreplace").decode()
    return "a coroutine" if task else "a callback"


def stack_of(frames: Frames) -> str:
    shown = [frame for frame in frames if not is_wrapper(frame)] or frames
    return "".join(f"\n  {line}" for line in describe(shown[-MAX_FRAMES:]))
