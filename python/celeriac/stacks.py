"""Prints the stacks of all threads at a signal, even while C code runs."""

from __future__ import annotations

import faulthandler
import sys
from contextlib import suppress

#: A `stack_t` with `SS_DISABLE`, in the layout of 64-bit Linux.
NO_STACK = bytes(8) + (2).to_bytes(4, sys.byteorder) + bytes(12)


def print_at(signum: int, chain: bool = False, file: int | None = None) -> None:
    """Raises what `faulthandler.register` raises without a standard error."""
    faulthandler.register(signum, file=sys.__stderr__ if file is None else file, chain=chain)  # type: ignore[arg-type]
    if faulthandler.is_enabled() or sys.maxsize < 2**32:
        return
    # faulthandler installs a small signal stack, which all of Python's handlers then use. Six signals that are pending
    # together nest their handlers and overflow it. Only the report of a crash needs that stack.
    with suppress(AttributeError, ImportError, OSError):
        import ctypes

        ctypes.CDLL(None).sigaltstack(NO_STACK, None)
