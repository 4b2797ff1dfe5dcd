"""Prints the stacks of all threads at a signal.

`faulthandler` works while C code runs, but crashes on the frames of another thread that change meanwhile. So it prints
only the thread that the signal has stopped, and a Python handler prints the others.
"""

from __future__ import annotations

import faulthandler
import gc
import os
import sys
import traceback
from contextlib import suppress
from operator import methodcaller
from types import FrameType
from typing import Any

#: A `stack_t` with `SS_DISABLE`, in the layout of 64-bit Linux.
NO_STACK = bytes(8) + (2).to_bytes(4, sys.byteorder) + bytes(12)


def frames_of_threads() -> list[FrameType]:
    """`sys._current_frames()` with the garbage collector off, because a collection in it can deadlock Python 3.11.

    `map` makes the three calls from C, so no other thread runs between them.
    """
    calls = (gc.disable, sys._current_frames, gc.enable if gc.isenabled() else gc.disable)
    return list(list(map(methodcaller("__call__"), calls))[1].values())


def print_other_threads(*_: Any) -> None:
    for frame in frames_of_threads():
        if frame.f_globals.get("__name__") != "celeriac.messenger.live_stacks":
            places = ((one.f_code.co_filename, line, one.f_code.co_name) for one, line in traceback.walk_stack(frame))
            lines = "".join(f'  File "{file}", line {line} in {name}\n' for file, line, name in places)
            with suppress(OSError):
                os.write(2, f"Thread (most recent call first):\n{lines}".encode(errors="backslashreplace"))


def print_at(signum: int, chain: bool) -> None:
    """Makes a signal print the stack of its thread. Without a standard error, it raises as `faulthandler` does."""
    faulthandler.register(signum, file=sys.__stderr__, all_threads=False, chain=chain)  # type: ignore[arg-type]
    if faulthandler.is_enabled() or sys.maxsize < 2**32:  # crash reports are on, or `NO_STACK` does not fit
        return
    # faulthandler installs a small signal stack, which all of Python's handlers then use. Six signals that are pending
    # together nest their handlers and overflow it. Only the report of a crash needs that stack.
    with suppress(AttributeError, ImportError, OSError):
        import ctypes

        ctypes.CDLL(None).sigaltstack(NO_STACK, None)
