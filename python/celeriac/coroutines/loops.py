"""The loop of each thread. It runs only while a task's coroutine does, so synchronous tasks never find it running.

A worker uses the loop that the app has set for the thread, because a client works on only one.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from inspect import CO_COROUTINE, getclosurevars
from queue import SimpleQueue
from time import monotonic
from traceback import walk_tb
from typing import Any

from billiard.common import _should_have_exited
from celery._state import _task_stack
from celery.exceptions import WorkerShutdown, WorkerTerminate
from celery.signals import worker_process_shutdown
from celery.utils.log import worker_logger

from . import database, lifespans, stand_in, tracer_thread
from .call import Call
from .signals import interrupting
from .stand_in import current_loop
from .tracer_thread import TracerThread

Loop = asyncio.AbstractEventLoop

#: How long the end of a process waits for its loops, and then for each further step, in seconds.
CLOSE_TIMEOUT, MIN_WAIT = 10, 0.1
#: The turns that a loop gets before a task, in which pools notice the connections that were closed meanwhile.
CATCH_UP_TURNS = 3

#: The loops that are not running, and their threads.
_idle: dict[Loop, threading.Thread] = {}
#: Those of the parent process. To free one would remove the parent's sockets from the selector that both share.
_inherited: list[Loop] = []
#: Those that the app has made. It may use and close them in `worker_process_shutdown`.
_adopted: set[Loop] = set()


def create() -> Loop:
    return asyncio.new_event_loop()


def run(task: Any, call: Call) -> None:
    """Returns when the call is done."""
    loop, pid = take(call), os.getpid()
    try:
        has_state = database.has_asgiref() and tracer_thread.may_have_state(task)
        if asyncio._get_running_loop():  # an eager call in a coroutine
            run_in_other_thread(loop, call, has_state)
        else:
            if has_state and not stand_in.obstacle():
                call.tracer_thread = TracerThread(call, partial(stand_in.wake_owner, loop))
            run_on(loop, call, call.tracer_thread)
    finally:
        database.detach(loop)
        if os.getpid() == pid:
            _idle[loop] = threading.current_thread()


def run_in_other_thread(loop: Loop, call: Call, has_state: bool) -> None:
    if not has_state:
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(run_on, loop, call, None).result()
    wakes: SimpleQueue[None] = SimpleQueue()
    own = call.tracer_thread = TracerThread(call, partial(wakes.put, None))
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run_on, loop, call, None)
        running.add_done_callback(lambda _: own.wake())
        try:
            while own.waiting or not running.done():
                wakes.get()
                own.run_next(tracer_thread.outside_of_loop)
        finally:
            own.close()
    return running.result()


def take(call: Call) -> Loop:
    """A server may make each eager call in a new thread, so the loop of one that has ended is used again."""
    current, idle = threading.current_thread(), _idle.copy()
    own = [loop for loop, thread in idle.items() if thread is current]
    for loop in reversed(own or [loop for loop, thread in idle.items() if not thread.is_alive()]):
        if loop.is_running() or _idle.pop(loop, None) is None:
            continue
        if not loop.is_closed():
            return loop
        database.forget(loop)
    worker_process_shutdown.connect(close_idle)
    is_in_worker = not call.is_eager or any(is_delivered(task.request) for task in _task_stack.stack)
    if not is_in_worker or asyncio._get_running_loop():  # a test's loop may end before the next call
        return create()
    found = current_loop()
    if found is not None and not found.is_closed():
        return create() if found in _inherited or found.is_running() else adopt(found)
    loop = create()
    if call.is_declared:  # a synchronous task of a released app may close the current loop, or wait for all its tasks
        asyncio.set_event_loop(loop)
    return loop


def is_delivered(request: Any) -> bool:
    return not (request.is_eager or request.called_directly)


def adopt(loop: Loop) -> Loop:
    if not _adopted:
        worker_process_shutdown.connect(close_lifespans_of_adopted)
        worker_process_shutdown.receivers.insert(0, worker_process_shutdown.receivers.pop())
    _adopted.add(loop)
    return loop


def run_on(loop: Loop, call: Call, own: TracerThread | None) -> None:
    """With `own`, this is the tracer's thread, and the loop stops for each of its functions."""
    done: list[Any] = []
    is_ending = False

    def start(turns: int) -> None:
        if turns:
            loop.call_soon(start, turns - 1)
        elif call.tracer is not None:
            call.start(loop).add_done_callback(end)

    def end(task: Any) -> None:
        # They would pause with their locks and transactions, and go on within the next task.
        if left := [each for each in asyncio.all_tasks(loop) if is_abandoned(each) and each.cancel()]:
            loop.create_task(asyncio.wait(left, timeout=CLOSE_TIMEOUT)).add_done_callback(stop)
        else:
            stop(task)

    def stop(task: Any) -> None:
        done.append(task)
        stand_in.wake_owner(loop)

    standing_in = partial(stand_in.standing_in, call, loop, run_until)
    with interrupting(call, loop):
        start(CATCH_UP_TURNS)
        while not done or (own and own.waiting):
            try:
                if own and own.waiting:
                    loop.stop()  # it gets one turn between two functions
                loop.run_forever()
                raised = own.run_next(standing_in) if own else None
                if raised is not None and is_shutdown(raised):  # its awaiter may have gone
                    raise raised
            except BaseException as error:
                if loop.is_running():  # a signal has ended the wait for the stand-in
                    raise
                if is_stray_exit(error):
                    log_escape(error)
                    continue
                # A signal handler has raised it. The coroutine may clean up, until the next one does.
                call.interrupt(error)
                if is_ending or call.task is None or call.task.done():
                    raise
                is_ending = True


def is_abandoned(task: Any) -> bool:
    """Whether only a `gather` that has failed waits for it. Other background tasks may serve a pool of connections."""
    callbacks = [callback for callback, _ in getattr(task, "_callbacks", None) or ()]
    gathers = [each for each in callbacks if "gather.<locals>._done_callback" in getattr(each, "__qualname__", "")]
    outers = (getclosurevars(each).nonlocals.get("outer") for each in gathers)
    return bool(gathers) and gathers == callbacks and all(outer and outer.done() for outer in outers)


def is_shutdown(error: BaseException) -> bool:
    is_exit = isinstance(error, SystemExit) and _should_have_exited[0]
    return bool(is_exit) or isinstance(error, (WorkerShutdown, WorkerTerminate))


def is_stray_exit(error: BaseException) -> bool:
    """Whether a child task or callback has raised it. That may be another task's, so it ends only its awaiter."""
    if _should_have_exited[0] or isinstance(error, (WorkerShutdown, WorkerTerminate)):
        return False
    codes = [frame.f_code for frame, _ in walk_tb(error.__traceback__)]
    names = {code.co_name.rpartition(".")[2] for code in codes}
    is_callback = "_run" in names and "_invoke_signals" not in names  # uvloop calls signal handlers in a callback
    return is_callback or any(code.co_flags & CO_COROUTINE for code in codes)


def run_until(loop: Loop, is_done: Callable[[], bool]) -> None:
    """Runs the loop, whatever its tasks raise, until it is stopped and `is_done`."""
    while not is_done():
        try:
            loop.run_forever()
        except (SystemExit, KeyboardInterrupt) as error:
            log_escape(error)


def log_escape(error: BaseException) -> None:
    worker_logger.error("A coroutine or callback raised %r; the event loop goes on", error, exc_info=error)


def close(loop: Loop, since: float | None = None) -> None:
    """Lifespans end first, because they may need their background tasks. Loops that end together share `since`."""
    deadline = (since or monotonic()) + CLOSE_TIMEOUT
    if loop.is_closed() or loop.is_running():
        return
    close_lifespans(loop, deadline)
    wait(loop, {task for task in asyncio.all_tasks(loop) if task.cancel()}, deadline)
    wait(loop, {loop.create_task(loop.shutdown_asyncgens())}, deadline)
    database.forget(loop)
    if loop not in _adopted and loop is not current_loop():  # else the app's `atexit` handlers may use it
        loop.close()


def close_lifespans(loop: Loop, deadline: float) -> None:
    database.attach_again(loop)
    wait(loop, {closing := loop.create_task(lifespans.close_all())}, deadline)
    if not closing.done():
        worker_logger.warning("A lifespan has not closed within %d s", CLOSE_TIMEOUT)


def wait(loop: Loop, tasks: set[Any], deadline: float) -> None:
    if tasks:
        waiting = loop.create_task(asyncio.wait(tasks, timeout=max(deadline - monotonic(), MIN_WAIT)))
        waiting.add_done_callback(lambda _: loop.stop())
        run_until(loop, waiting.done)


def close_lifespans_of_adopted(**_: Any) -> None:
    for loop in () if asyncio._get_running_loop() else _adopted.intersection(_idle):
        if not loop.is_closed() and not loop.is_running():
            close_lifespans(loop, monotonic() + CLOSE_TIMEOUT)


def close_idle(**_: Any) -> None:
    if asyncio._get_running_loop():  # a signal handler ends the process from within another loop
        return
    since = monotonic()
    for loop in _idle.copy():
        if _idle.pop(loop, None):
            close(loop, since)


def disown() -> None:
    _inherited.extend(_idle)
    _idle.clear()
    if (loop := current_loop()) is not None:
        _inherited.append(loop)


atexit.register(close_idle)
os.register_at_fork(after_in_child=disown)
