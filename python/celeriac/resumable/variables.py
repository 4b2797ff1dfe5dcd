"""Finds the work that a loop keeps in local variables, which the next run does not have."""

from __future__ import annotations

import dis
import io
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from decimal import Decimal
from inspect import CO_ASYNC_GENERATOR, CO_GENERATOR
from traceback import walk_stack
from types import CodeType, FrameType
from typing import Any

#: Only exact types, since the truth of another object may cost a query.
SUMS = frozenset({int, float, Decimal, str, bytes})
COLLECTORS = SUMS | {bytearray, list, set, dict, deque, Counter, defaultdict}
FILES = frozenset({io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom, io.FileIO})


class Variables:
    """Those that are zero or empty before a loop are likely to collect its work.

    It holds no frame, which would keep the variables of a function alive after its return.
    """

    def __init__(self) -> None:
        #: By function with a loop.
        self.empty: dict[CodeType, set[str]] = {}

    def before_loop(self, frame: FrameType) -> None:
        names = (name for name, value in frame.f_locals.items() if type(value) in COLLECTORS and is_empty(value))
        self.empty.setdefault(frame.f_code, set()).update(names)

    def lost(self, states: list[Any]) -> list[str]:
        """What the callers would lose if they stopped now."""
        kept = states + [part for state in states if isinstance(state, dict) for part in state.values()]
        lost = []
        for frame, _ in walk_stack(sys._getframe()):
            if frame.f_code in self.empty:
                for name, value in frame.f_locals.items():
                    is_filled = name in self.empty[frame.f_code] and collects(frame.f_code, name, value)
                    if is_filled and not any(value is one for one in kept):
                        lost.append(f"the variable {name!r}")
                    if is_overwritten(value):
                        lost.append(f"the file {name!r}")
            if frame.f_globals.get("__name__") == f"{__package__}.loops" and is_collected(frame):
                lost.append("a comprehension or a call that collects items")
        return lost


def collects(code: CodeType, name: str, value: Any) -> bool:
    """The variable of a `for` collects nothing, and nor does a number that is never computed."""
    if type(value) not in COLLECTORS or is_empty(value):
        return False
    if type(value) in SUMS:
        return any(one.startswith(("BINARY_OP", "BINARY_ADD", "INPLACE")) for one in origins(code, name))
    return any(not one.startswith(("FOR_ITER", "UNPACK")) for one in origins(code, name))


def origins(code: CodeType, name: str) -> Iterator[str]:
    """The instructions whose values the function assigns to this variable."""
    last = ""
    for one in dis.get_instructions(code):
        if not one.opname.startswith("STORE"):
            last = one.opname
        elif name in (one.argval if isinstance(one.argval, tuple) else [one.argval]):
            yield last


def is_empty(value: Any) -> bool:
    if isinstance(value, dict):
        return all(type(part) in COLLECTORS and not part for part in value.values())
    return not value


def is_overwritten(value: Any) -> bool:
    """Whether opening this file again empties it. The standard streams have names such as `<stdout>`."""
    if type(value) not in FILES or not str(getattr(value, "mode", "")).startswith("w"):
        return False
    return not value.closed and not str(value.name).startswith(("<", "/dev/"))


def is_collected(frame: FrameType) -> bool:
    """Whether the items of this generator end up elsewhere than in a `for` statement."""
    while frame.f_back and frame.f_code.co_flags & (CO_GENERATOR | CO_ASYNC_GENERATOR):
        frame = frame.f_back
    if frame.f_code.co_name in ("<listcomp>", "<setcomp>", "<dictcomp>"):
        return True
    rest = [one for one in dis.get_instructions(frame.f_code) if one.offset >= frame.f_lasti]
    if not rest or rest[0].opname != "FOR_ITER":
        return bool(rest) and "CALL" in rest[0].opname
    # Since Python 3.12 a comprehension has no frame, but is a loop whose body ends by adding to a collection.
    body = [one.opname for one in rest if one.offset < rest[0].argval and not one.opname.startswith(("JUMP", "EXT"))]
    return body[-1] in ("LIST_APPEND", "SET_ADD", "MAP_ADD")
