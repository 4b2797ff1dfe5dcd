"""Runs one coroutine to its end, on the loop of the thread that calls it. The pool asyncio has its own way.

A *function* here is one that the coroutine passes to `sync_to_async`. While this thread runs one, a second thread, the
*stand-in*, runs the loop. The app's *state* is what it keeps in a `threading.local`, such as a tenant. This thread is
the loop's *owner*, and `wake_owner` stops the loop, so that the owner looks for a function or for the end of the call.
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from inspect import CO_COROUTINE, getclosurevars
from queue import SimpleQueue
from traceback import walk_tb
from typing import Any

from billiard.common import _should_have_exited
from celery.exceptions import WorkerShutdown, WorkerTerminate

from . import database, loops, stand_in, tracer_thread
from .call import Call
from .loans import Loan, lend_to_loop
from .loops import CLOSE_TIMEOUT, Loop
from .signals import interrupting
from .tracer_thread import TracerThread

#: The turns that a loop gets before a task, so that connection pools notice what was closed while it stood still.
CATCH_UP_TURNS = 3


def run(task: Any, call: Call) -> None:
    """Chooses where the coroutine runs, and how its functions of `sync_to_async` get this thread's local values.

    They run in this thread (`TracerThread`) if another can run the loop meanwhile. Otherwise they borrow the values
    (`Loan`). Neither is needed if the app can keep no state here.
    """
    with loops.checked_out(call) as loop:
        has_state = tracer_thread.may_have_state(task)
        has_functions = has_state and database.has_asgiref()
        if asyncio._get_running_loop():  # an eager call in a coroutine
            call.loan = Loan(task) if has_state else None
            return run_in_other_thread(loop, call, has_functions)
        if has_functions and stand_in.is_possible():
            call.tracer_thread = TracerThread(call, partial(stand_in.wake_owner, loop))
        elif has_functions:
            call.loan = Loan(task)
        run_on(loop, call, call.tracer_thread)


def run_in_other_thread(loop: Loop, call: Call, has_functions: bool) -> None:
    """This thread has a running loop already, so a new one runs the coroutine. This one serves its functions."""
    if call.loan is not None:
        lend_to_loop(call, loop)
    with ThreadPoolExecutor(1) as thread:
        if not has_functions:
            return thread.submit(run_on, loop, call, None).result()
        wakes: SimpleQueue[None] = SimpleQueue()
        functions = call.tracer_thread = TracerThread(call, partial(wakes.put, None))
        running = thread.submit(run_on, loop, call, None)
        running.add_done_callback(lambda _: functions.wake())
        try:
            while functions.waiting or not running.done():
                wakes.get()
                functions.run_next(tracer_thread.outside_of_loop)  # Django refuses queries under a running loop
        finally:
            functions.close()
    return running.result()


def run_on(loop: Loop, call: Call, functions: TracerThread | None) -> None:
    """Runs the loop until the call has ended. It stops for each of `functions`, which this thread then runs."""
    is_done = is_cleaning_up = False

    def start(turns: int) -> None:
        if turns:
            loop.call_soon(start, turns - 1)
        elif call.tracer is not None:  # `tracer` identifies the caller, and is `None` once that has stopped waiting
            call.start(loop).add_done_callback(end)

    def end(task: Any) -> None:
        # Cancels what a failed `gather` has left running. It would keep its locks, and go on within the next task.
        if left := [each for each in asyncio.all_tasks(loop) if is_abandoned(each) and each.cancel()]:
            loop.create_task(asyncio.wait(left, timeout=CLOSE_TIMEOUT)).add_done_callback(stop)
        else:
            stop(task)

    def stop(_: Any) -> None:
        nonlocal is_done
        is_done = True
        stand_in.wake_owner(loop)

    standing_in = partial(stand_in.standing_in, call, loop)
    with interrupting(call, loop):  # turns a time limit's signal into an interruption of the coroutine
        start(CATCH_UP_TURNS)
        while not is_done or (functions and functions.waiting):
            try:
                if functions and functions.waiting:
                    loop.stop()  # it gets one turn between two functions
                loop.run_forever()
                raised = functions.run_next(standing_in) if functions else None
                if raised is not None and is_shutdown(raised):  # its awaiter may have gone
                    raise raised
            except BaseException as error:
                if loop.is_running():  # a signal has ended the wait for the stand-in
                    raise
                if is_stray_exit(error):
                    loops.log_escape(error)
                    continue
                # A signal handler has raised it. The coroutine is cancelled and may clean up, until a second signal.
                call.interrupt(error)
                if is_cleaning_up or call.task is None or call.task.done():
                    raise
                is_cleaning_up = True


def is_abandoned(task: Any) -> bool:
    """Whether only a `gather` that has failed waits for it. Other background tasks may serve a pool of connections."""
    callbacks = [callback for callback, _ in getattr(task, "_callbacks", None) or ()]
    gathers = [each for each in callbacks if "gather.<locals>._done_callback" in getattr(each, "__qualname__", "")]
    outers = (getclosurevars(each).nonlocals.get("outer") for each in gathers)
    return bool(gathers) and gathers == callbacks and all(outer and outer.done() for outer in outers)


def is_shutdown(error: BaseException) -> bool:
    # billiard sets this flag when a signal tells the process to exit.
    is_exit = isinstance(error, SystemExit) and _should_have_exited[0]
    return bool(is_exit) or isinstance(error, (WorkerShutdown, WorkerTerminate))


def is_stray_exit(error: BaseException) -> bool:
    """Whether an exit comes from an asyncio task or callback, and not from a shutdown. The loop then goes on."""
    if _should_have_exited[0] or isinstance(error, (WorkerShutdown, WorkerTerminate)):
        return False
    codes = [frame.f_code for frame, _ in walk_tb(error.__traceback__)]
    names = {code.co_name.rpartition(".")[2] for code in codes}
    # `Handle._run` calls each callback. uvloop calls signal handlers that way too, through `_invoke_signals`.
    is_callback = "_run" in names and "_invoke_signals" not in names
    return is_callback or any(code.co_flags & CO_COROUTINE for code in codes)
