"""Tells the messenger where the tasks of this process are (`crates/python/src/host/stacks.rs`).

The monitor shows these stacks. A thread answers, because a signal would interrupt a system call of the task.
It is idle until asked. While C code holds the GIL, there is no answer: reading frames without it can crash the process.
"""

from __future__ import annotations

import json
import linecache
import os
import signal
from _socket import AF_UNIX, SHUT_RDWR, SOCK_STREAM, socket
from collections.abc import Iterator
from contextlib import suppress
from inspect import CO_COROUTINE
from itertools import dropwhile
from traceback import walk_stack
from types import BuiltinFunctionType, FrameType
from typing import Any

from celery._state import _task_stack

from .. import wire
from ..system.stacks import frames_of_threads

Frames = list[FrameType]

#: The innermost frames that are shown, and the characters of each.
MAX_FRAMES, MAX_LENGTH = 64, 300


class Reporter:
    """The thread of one process. Forked processes inherit the address, and start their own."""

    #: The messenger's abstract socket.
    address: str | None = None
    socket: Any = None

    def start(self) -> None:
        # A test suite may patch threads before it imports this package. A greenlet would block the process in `recv`.
        if self.socket or not self.address or not isinstance(wire.start_new_thread, BuiltinFunctionType):
            return
        # The thread inherits the mask, and must not get the signals of the task.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        with suppress(OSError, RuntimeError, ValueError):  # in a sandbox, or at a limit; the messenger says so
            self.socket = socket(AF_UNIX, SOCK_STREAM)
            self.socket.settimeout(1)
            self.socket.connect("\0" + self.address)
            self.socket.settimeout(None)
            self.socket.sendall(b"%d\n" % os.getpid())
            wire.start_new_thread(answer_all, (self.socket,))
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def stop(self) -> None:
        if self.socket:
            with suppress(OSError):  # the messenger has ended
                self.socket.shutdown(SHUT_RDWR)
        self.forget()

    def forget(self) -> None:
        if self.socket:
            self.socket.close()
            self.socket = None


REPORTER = Reporter()
os.register_at_fork(after_in_child=REPORTER.forget)


def answer_all(messenger: socket) -> None:
    """Answers questions. Each is a line of JSON: its number, and a task's id or `null` for all tasks."""
    with suppress(OSError):  # the worker has ended
        unread = b""
        while data := messenger.recv(4096):
            *questions, unread = (unread + data).split(b"\n")
            for number, wanted in map(json.loads, questions):
                found = {}
                with suppress(Exception):  # a debugger or a profiler has changed what is read here
                    found = stacks_of(wanted)
                messenger.sendall(b"\n%b\n" % json.dumps([number, found]).encode())


def stacks_of(wanted: str | None) -> dict[str, list[str]]:
    found = {}
    for frames in map(outermost_first, innermost_frames()):
        tracer = next((index for index, frame in enumerate(frames) if is_tracer(frame)), None)
        if tracer is not None and wanted in (None, task_id := str(frames[tracer].f_locals.get("uuid"))):
            shown = [frame for frame in follow(frames[tracer + 1 :]) if not is_wrapper(frame)] or [frames[-1]]
            found[task_id] = describe(shown)
    return found


def innermost_frames() -> Iterator[FrameType]:
    """The innermost frame of each thread, and of each greenlet that waits in a task, found in Celery's task stack."""
    yield from frames_of_threads()
    for owner in list(getattr(getattr(_task_stack, "_local", None), "__storage__", ())):
        if frame := getattr(owner, "gr_frame", None):
            yield frame


def outermost_first(innermost: FrameType) -> Frames:
    frames = [frame for frame, _ in walk_stack(innermost)]
    return frames[::-1]


def follow(frames: Frames) -> Frames:
    """Extends the frames below a tracer by those of the task's coroutine, if they wait for one in `outcome_of`."""
    for index, frame in enumerate(frames):
        if frame.f_code.co_name == "outcome_of" and is_wrapper(frame):
            task = getattr(frame.f_locals.get("call"), "task", None)
            # If the loop runs in this thread, its current coroutine may be one that the task has started.
            running = list(dropwhile(lambda each: not each.f_code.co_flags & CO_COROUTINE, frames[index:]))
            awaited = awaited_by(task)
            return frames[:index] + awaited + [each for each in running if each not in awaited]
    return frames


def awaited_by(task: Any) -> Frames:
    """The frames of an asyncio task, whether it runs or waits, followed by those of any task that it awaits."""
    frames: Frames = []
    while hasattr(task, "get_coro") and len(frames) < 10 * MAX_FRAMES:
        waiting = task.get_coro()
        if getattr(waiting, "cr_running", False):
            for running in map(outermost_first, frames_of_threads()):
                if waiting.cr_frame in running:
                    return frames + running[running.index(waiting.cr_frame) :]
        while frame := getattr(waiting, "cr_frame", None) or getattr(waiting, "gi_frame", None):
            frames.append(frame)
            waiting = getattr(waiting, "cr_await", None) or getattr(waiting, "gi_yieldfrom", None)
        task = getattr(task, "_fut_waiter", None)
    return frames


def is_tracer(frame: FrameType) -> bool:
    return frame.f_code.co_name == "trace_task" and frame.f_globals.get("__name__") == "celery.app.trace"


def is_wrapper(frame: FrameType) -> bool:
    module = str(frame.f_globals.get("__name__"))
    return module == "celery.app.trace" or module.startswith("celeriac.")


def describe(frames: Frames) -> list[str]:
    places = [(frame.f_code, frame.f_lineno or 0) for frame in frames[-MAX_FRAMES:]]
    lines = [f"({len(frames) - MAX_FRAMES} more frames)"] if len(frames) > MAX_FRAMES else []
    for code, number in places:
        source = linecache.getline(code.co_filename, number).strip()
        line = f"{code.co_filename}:{number} in {code.co_name}{source and ': '}{source}"
        lines.append(line[:MAX_LENGTH].encode(errors="backslashreplace").decode())
    return lines
