"""What `finally` blocks and context managers see while an interruption unwinds the task."""

from __future__ import annotations

import sys
from typing import Any

from .run import CURRENT, Interrupted, Run
from .workers import REVOKED


def is_handover() -> bool:
    """Whether this run is stopping at a checkpoint, from which another one continues."""
    run = CURRENT.get(None)
    return run is not None and run.stop not in (None, REVOKED)


def is_unwinding(run: Run) -> bool:
    """Whether the run's `Interrupted` is still being raised. If the task has swallowed it, the next step raises it."""
    error: Any = sys.exc_info()[1] if run.stop else None
    while error is not None and not isinstance(error, Interrupted):
        # A `TaskGroup` raises the interruption in a group.
        error = error.exceptions[0] if type(error).__name__ == "BaseExceptionGroup" else error.__context__
    return error is not None


def skip(run: Run, name: str) -> NoValue:
    run.warn(f"skips {name!r} at a handover, but not the code after it; put clean-up under `if not is_handover()`")
    return NoValue(run)


class NoValue:
    """The value of a step that an interruption skips. Code that uses it must not run either, and is interrupted."""

    def __init__(self, run: Run) -> None:
        self.stop = run.stop

    def interrupt(self, *_: Any) -> Any:
        raise Interrupted(object.__getattribute__(self, "stop"))

    __getattribute__ = __bool__ = __eq__ = __hash__ = __str__ = __format__ = __fspath__ = interrupt
    __len__ = __iter__ = __getitem__ = __index__ = __lt__ = __le__ = __gt__ = __ge__ = interrupt
    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = __truediv__ = __rtruediv__ = interrupt
