"""A fast path for `saferepr` of short plain values: results, and the arguments of the tasks that a task sends."""

from __future__ import annotations

from typing import Any

from celery.app import amqp, trace
from celery.utils import saferepr as celerys

from ..compat.patch import require_stock
from .path import FastPath

NUMBERS = frozenset((int, float, bool, type(None)))
SMALL = 2**64  # an integer below this is short, so its digits need not count against the room
BRACKETS: dict[type, tuple[str, str]] = {dict: ("{", "}"), list: ("[", "]"), tuple: ("(", ")")}


class NotPlain(Exception):
    """The value has another type, contains itself, or is long enough to be truncated."""


def install(app: Any, path: FastPath) -> None:
    require_stock(trace, "build_tracer", "fast_trace_task", "saferepr")
    require_stock(amqp, "saferepr")
    path.bypasses(celerys, "_saferepr", "reprstream")  # `path.runs()` turns false if the app patches these
    original = trace.saferepr

    def saferepr(o: Any, maxlen: int | None = None, maxlevels: int = 3, seen: Any = None) -> Any:
        if maxlen and maxlevels and not seen and path.runs():
            try:
                return plain_repr(o, maxlen, maxlevels)
            except (NotPlain, ValueError):  # Celery may stop before an integer that is too long for `repr`
                pass
        return original(o, maxlen, maxlevels, seen)

    trace.saferepr = amqp.saferepr = saferepr


def plain_repr(value: Any, room: int, levels: int) -> str:
    """What `celery/utils/saferepr.py` gives, if that is shorter than `room`."""
    text = repr_of(value, room, levels, ())
    if len(text) >= room:
        raise NotPlain
    return text


def repr_of(value: Any, room: int, levels: int, parents: tuple[int, ...]) -> str:
    """Builds the text, and gives up once the items exceed `room` characters. A key or small integer counts as one."""
    kind = type(value)
    if kind in NUMBERS:
        return repr(value)
    if kind is str and len(value) < room:
        return "'" + value.replace("'", "\\'") + "'"  # type: ignore[no-any-return]
    if kind not in BRACKETS or (identity := id(value)) in parents:
        raise NotPlain
    items, label = "", ""
    for item in value if levels > 0 else ():  # below the last of the `levels`, Celery writes "..."
        if kind is dict:
            if type(item) is not str or "'" in item:
                raise NotPlain
            label, item = f"'{item}': ", value[item]
        # The most frequent types save a call.
        if type(item) is int and -SMALL < item < SMALL:
            items += f", {label}{item}"
        elif type(item) is str and (size := len(item)) < room and "'" not in item:
            items += f", {label}'{item}'"
            room -= size
        else:
            text = repr_of(item, room, levels - 1, (*parents, identity))
            items += f", {label}{text}"
            room -= len(text)
        if (room := room - 1) <= 0:
            raise NotPlain
    start, end = ("(", ",)") if kind is tuple and len(value) == 1 else BRACKETS[kind]
    return f"{start}{items[2:] if levels > 0 else '...'}{end}"
