"""Runs thousands of synchronous calls on a few threads, the *lanes*. Each call has a greenlet, and can be suspended.

A greenlet cannot change its thread, so a call that blocks delays the others of its lane.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import Context
from functools import partial
from operator import attrgetter
from queue import SimpleQueue
from threading import Lock, Thread
from typing import Any

from celery.utils.log import worker_logger
from greenlet import greenlet

Function = Callable[[Any], None]

#: The most lanes, and so the most calls that can block on a server at once.
LANES = 16
#: The greenlets that a lane keeps for later calls. Each new one maps memory for its frames.
SPARE = 64


class Lanes:
    """Calls the function with each job. Only one thread may submit them."""

    def __init__(self, name: str, function: Function) -> None:
        self.name, self.function = name, function
        self.lanes: list[Lane] = []

    def submit(self, job: Any) -> None:
        """Raises `RuntimeError` if a thread cannot be started."""
        lane = min(self.lanes, key=attrgetter("is_busy", "load"), default=None)
        if lane is None or (lane.load and len(self.lanes) < LANES):
            lane = Lane(f"{self.name}-{len(self.lanes)}", self.function)
            self.lanes.append(lane)
        with lane.counting:
            lane.load += 1
        lane.steps.put(partial(lane.begin, job))

    def close(self) -> None:
        """Each lane ends after its last call."""
        for lane in self.lanes:
            lane.steps.put(partial(setattr, lane, "is_open", False))


class Lane:
    def __init__(self, name: str, function: Function) -> None:
        self.function = function
        self.steps: SimpleQueue[Callable[[], Any]] = SimpleQueue()
        self.spare: list[Caller] = []
        #: The calls that have not ended. Two threads change the number.
        self.load, self.counting = 0, Lock()
        self.is_open, self.is_busy = True, False
        Thread(target=self.run, name=name, daemon=True).start()

    def run(self) -> None:
        while self.is_open or self.load:
            step = self.steps.get()
            self.is_busy = True
            try:
                step()
            except BaseException:  # the other calls need this thread
                with self.counting:
                    self.load -= 1
                worker_logger.exception("Cannot finish a task")
            self.is_busy = False
            del step  # it may hold large arguments

    def begin(self, job: Any) -> None:
        caller = self.spare.pop() if self.spare else Caller(self)
        caller.job, caller.gr_context = job, Context()
        caller.switch()


class Caller(greenlet):
    """The greenlet of a call. Afterwards it waits among its lane's spare ones for the next job."""

    job: Any
    gr_context: Any

    def __init__(self, lane: Lane) -> None:
        super().__init__()
        self.lane = lane
        #: Lets the lane go on with other calls.
        self.suspend = self.parent.switch

    def run(self) -> None:
        lane = self.lane
        while True:
            if self.job is not None:  # a late `resume` may wake a spare one
                lane.function(self.job)
                self.job = self.gr_context = None
                with lane.counting:
                    lane.load -= 1
                if len(lane.spare) >= SPARE:
                    return
                lane.spare.append(self)
            self.suspend()

    def resume(self) -> None:
        """Any thread may call it, even before `suspend`."""
        self.lane.steps.put(self.switch)
