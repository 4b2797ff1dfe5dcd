"""The pool asyncio: `async def` tasks run on one event loop, which has a thread of its own.

Celery's tracer is synchronous, and never runs on the loop. It is suspended while its coroutine is there: on a lane that
it shares with others (`lanes.py`, `sharing.py`), or else in a thread of its own, like that of a synchronous task.
A *lane* is a thread with a greenlet for each tracer. A *job* is the messenger's tuple (token, task name, id, request,
body, content type, encoding), where the token is its number. A `Call` is one run of a coroutine.

| thread | step | what happens |
|---|---|---|
| `Jobs` | `submit` | chooses a lane or a thread for the tracer |
| the tracer's | `trace` | calls the tracer, and that the task's wrapper (`coroutines/awaiting.py`) |
| | `wait_for` | passes the coroutine to the loop, and suspends the tracer |
| `EventLoop` | `RunningJob.start` | runs the coroutine |
| | `RunningJob.on_done` | resumes the tracer, which stores the result and answers |
"""

from __future__ import annotations

import asyncio
import threading
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import lru_cache, partial
from queue import Empty, SimpleQueue
from time import monotonic
from typing import TYPE_CHECKING, Any

from celery.exceptions import Ignore
from celery.utils.log import worker_logger
from celery.utils.threads import get_ident  # the current greenlet, if that package is installed

from .. import limits, wire
from ..compat.limit_options import limits_of
from ..coroutines import loops
from ..coroutines.call import Call
from ..coroutines.hooks import has_code_around
from ..coroutines.loans import Loan, lend_to_loop
from ..coroutines.tracer_thread import TracerThread
from ..guards import repeats
from ..system.processes import Processes
from ..versions import ignores_result
from .green.backends import share_redis_connections
from .loop_watch import LoopWatch
from .sharing import Sharing, needs_tracer_thread, warn_of_time_limits
from .threads import Job, Threads

if TYPE_CHECKING:
    from .lanes import Caller, Lanes

#: The Redis connections through which tasks with their own threads store results. Each lane has one more.
CONNECTIONS = 16
#: For how many seconds after the hard limit a tracer's thread runs the functions with which its coroutine cleans up.
CLEANUP_TIMEOUT = 1.0


class OwnThread:
    """Suspends a tracer that has no lane."""

    def __init__(self) -> None:
        wakes: SimpleQueue[None] = SimpleQueue()
        self.suspend, self.resume = wakes.get, partial(wakes.put, None)


class RunningJob:
    __slots__ = ("call", "id", "is_closing", "name", "outcome", "overdue", "tracer", "unfinished")
    tracer: Caller | OwnThread

    def __init__(self, job: Job) -> None:
        self.name, self.id = job[1:3]
        #: The call that is on the loop. Only the loop's thread uses it.
        self.call: Call | None = None
        #: The calls that the tracer has sent to the loop, and that have not ended.
        self.unfinished: list[Call] = []
        #: What the job ends with, once it is cancelled.
        self.outcome: Exception | None = None
        #: The calls that were unfinished at the hard limit. They fail even if they catch their cancellation.
        self.overdue: tuple[Call, ...] = ()
        #: Keeps the tracer suspended while the loop closes, so that tracers do not use up the coroutines' time to clean
        #: up.
        self.is_closing = False

    def start(self, call: Call, loop: Any) -> None:
        """Starts a call in the loop's thread. That of a cancelled task is interrupted; errbacks have no id, and run."""
        self.call = call
        if self.outcome and call.id is not None:
            call.interrupt(self.outcome)
        call.start(loop).add_done_callback(partial(self.on_done, call))

    def on_done(self, call: Call, _: Any) -> None:
        if self.call is call:
            self.call = None
        self.unfinished.remove(call)
        if not self.is_closing:
            self.tracer.resume()

    def interrupt(self, error: Exception) -> None:
        if self.call:
            self.call.interrupt(error)
            if self.call.tracer_thread:
                self.call.tracer_thread.interrupt(error)

    def serve_cleanup(self, call: Call) -> None:
        """In the tracer's thread, after the hard limit: runs the functions with which the coroutine cleans up."""
        deadline = monotonic() + CLEANUP_TIMEOUT
        with suppress(Empty):
            while call.tracer_thread and call in self.unfinished and (seconds := deadline - monotonic()) > 0:
                self.tracer.suspend(timeout=seconds)
                call.tracer_thread.run_next()


class Coroutines(Threads):
    watch: LoopWatch | None = None

    def __init__(self, worker: Any, name: str) -> None:
        super().__init__(worker, name)
        self.running: dict[int, RunningJob] = {}
        self.by_tracer: dict[Any, RunningJob] = {}
        self.sharing = Sharing(self.app)
        #: By `ignore_result`, so that a stalled store delays no task that does not use it.
        self.lanes: dict[bool, Lanes] = defaultdict(self.create_lanes)
        #: What other threads ask of the loop, in their order, and whether the loop is already woken for it.
        self.loop_requests: deque[Callable[[], None]] = deque()
        self.is_woken = False
        self.is_open = False

    def start(self, processes: Processes) -> None:
        self.loop, self.is_open = asyncio.new_event_loop(), True
        run = partial(loops.run_until, self.loop, lambda: not self.is_open)
        self.loop_thread = threading.Thread(target=run, name="EventLoop", daemon=True)
        self.loop_thread.start()
        share_redis_connections(self.app, self.is_in_own_thread, CONNECTIONS)
        self.send_process_init()

    def update_tasks(self) -> None:
        super().update_tasks()
        self.sharing.forget()  # clears its cache of which tasks may use a lane

    def take_jobs(self, packets: wire.Packets, page: int) -> None:
        warn_of_time_limits(self.worker)
        self.watch = LoopWatch(self.loop, packets)
        super().take_jobs(packets, page)

    def submit(self, job: Job) -> None:
        running = self.running[job[0]] = RunningJob(job)
        try:
            if self.sharing.applies_to(job[1]):
                job = (*job[:4], *repeats.decoded(*job[4:]))  # the body, `job[4]`, is now [args, kwargs, embed]
                if not (job[4][2] or {}).get("errbacks"):  # the tracer calls errbacks, which could block the lane
                    return self.lanes[ignores_result(self.app.tasks[job[1]], job[3])].submit(job)
        except Exception:  # the tracer reports a body that cannot be decoded, and `Threads` a lack of threads
            pass
        running.tracer = OwnThread()
        super().submit(job)

    def run_on_lane(self, job: Job) -> None:
        self.running[job[0]].tracer = get_ident()
        request, properties = job[3], job[3].get("properties") or {}
        share_keys(request, request.get("delivery_info"), properties, properties.get("application_headers"))
        self.send(self.trace(job))

    def trace(self, job: Job) -> list[bytes]:
        running = self.by_tracer[get_ident()] = self.running[job[0]]
        try:
            if running.outcome is None:
                return super().trace(job)
            # The job was cancelled before it began. "left" tells the messenger that another worker may run it.
            return [wire.dumps(("left", (job[0],)))]
        finally:
            # A coroutine may outlast its hard limit. Answering before it ends would free its permit too early.
            while running.unfinished and self.has_permit(job[1]):
                running.tracer.suspend()
            del self.running[job[0]], self.by_tracer[get_ident()]

    def wait_for(self, call: Call) -> bool:
        """Suspends the tracer until the call has ended. At the hard limit, it does not wait for the cleanup."""
        if (job := self.by_tracer.get(get_ident())) is None:
            return False
        call.shares_loop, call.shares_thread = True, not isinstance(job.tracer, OwnThread)
        task = self.app.tasks[job.name]
        if not call.shares_thread and needs_tracer_thread(task):
            call.tracer_thread = TracerThread(call, job.tracer.resume)
        # The loan shows the coroutine the thread-local values of the app's hooks. On a lane, only tasks with
        # `shares_thread` have hooks.
        if getattr(task, "shares_thread", None) or (not call.shares_thread and has_code_around(task)):
            call.loan = Loan(task)
            if call.shares_thread:  # `detach` copies the values, because the lane's next task sets its own
                call.loan.detach()
            lend_to_loop(call, self.loop)
        job.unfinished.append(call)
        self.in_loop(job.start, call, self.loop)
        functions = call.tracer_thread  # runs the coroutine's `sync_to_async` functions in this thread
        while (call in job.unfinished or (functions and functions.waiting)) and call not in job.overdue:
            job.tracer.suspend()
            if functions:
                functions.run_next()
        if call in job.overdue and job.outcome:
            job.serve_cleanup(call)
            raise job.outcome
        if not self.is_open:  # the loop's end has cancelled it, and its message may be with another worker
            raise Ignore()
        return True

    def in_loop(self, function: Callable[..., None], *args: Any) -> None:
        """Calls a function in the loop's thread. Calls share a wake-up, which costs a system call and the GIL."""
        self.loop_requests.append(partial(function, *args))
        if not self.is_woken:
            self.is_woken = True
            with suppress(RuntimeError):  # the worker has ended
                self.loop.call_soon_threadsafe(self.run_loop_requests, context=Context())  # of no single task

    def run_loop_requests(self) -> None:
        self.is_woken = False
        for _ in range(len(self.loop_requests)):
            try:
                self.loop_requests.popleft()()
            except Exception:  # the other requests must not wait for the next wake-up
                worker_logger.exception("Cannot start or cancel a coroutine")

    def cancel(self, tokens: tuple[int, ...], kind: str, argument: Any) -> None:
        """`kind` is "soft" or "hard" for a time limit, or "revoke". `argument` goes into the hard limit's exception."""
        for job in filter(None, map(self.running.get, tokens)):
            job.outcome = limits.CANCELLED[kind](argument)
            if kind == "hard":
                job.overdue = tuple(job.unfinished)
            # The interrupt is queued before the tracer resumes, or it would hit an errback's coroutine.
            self.in_loop(job.interrupt, limits.CANCELLED[kind](argument))
            if job.overdue:
                job.tracer.resume()
            # Nothing can interrupt a tracer that runs synchronous code instead of waiting for a coroutine.
            is_stuck = not job.overdue or any(call.tracer_thread and call.tracer_thread.running for call in job.overdue)
            if kind == "hard" and is_stuck and isinstance(job.tracer, OwnThread):
                worker_logger.warning("%s[%s] keeps running: a thread cannot be stopped", job.name, job.id)

    def close(self) -> None:
        super().close()
        if not self.is_open:
            return
        self.is_open = False
        if self.watch:
            self.watch.stop()
        for lanes in list(self.lanes.values()):
            lanes.close()
        waiting = [job for job in list(self.running.values()) if job.unfinished]
        for job in waiting:
            job.is_closing = True
        self.in_loop(self.loop.stop)
        self.loop_thread.join(loops.CLOSE_TIMEOUT)  # it may be blocked, or busy with the cleanup of thousands
        if not self.loop_thread.is_alive():
            loops.close(self.loop)
        for job in waiting:
            job.is_closing = False
            job.tracer.resume()

    def is_in_own_thread(self) -> bool:
        job = self.by_tracer.get(get_ident())
        return job is not None and isinstance(job.tracer, OwnThread)

    def create_lanes(self) -> Lanes:
        from .lanes import Lanes  # it needs greenlet

        return Lanes(f"Tracers-{len(self.lanes)}", self.run_on_lane)

    def has_permit(self, name: str) -> bool:
        return not limits_of(self.app.tasks[name]).keys().isdisjoint(("unique", "concurrency_limit"))

    def has_abandoned_tasks(self) -> bool:
        return bool(self.running)


def share_keys(*dictionaries: Any) -> None:
    """Makes all requests share the strings of their keys, whose copies are a tenth of a waiting task's memory."""
    for each in filter(None, dictionaries):
        shared = dict(zip(first_seen(*each), each.values()))
        each.clear()
        each.update(shared)


@lru_cache(maxsize=64)
def first_seen(*keys: str) -> tuple[str, ...]:
    """Returns the first equal tuple of keys. `sys.intern` would keep any sender's names for good in Python 3.12."""
    return keys
