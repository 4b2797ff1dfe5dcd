"""The `saferepr` of short plain values: of results, and of the arguments of the tasks that a task sends."""

from __future__ import annotations

from typing import Any

from celery.app import amqp, trace
from celery.utils import saferepr as celerys

from ..compat.patch import require_stock
from .path import FastPath

NUMBERS = frozenset((int, float, bool, type(None)))
BRACKETS: dict[type, tuple[str, str]] = {dict: ("{", "}"), list: ("[", "]"), tuple: ("(", ")")}


class NotPlain(Exception):
    """The value has another type, contains itself, or is long enough to be truncated."""


def install(app: Any, path: FastPath) -> None:
    require_stock(trace, "build_tracer", "fast_trace_task", "saferepr")
    require_stock(amqp, "saferepr")
    path.bypasses(celerys, "_saferepr", "reprstream")
    original = trace.saferepr

    def saferepr(o: Any, maxlen: int | None = None, maxlevels: int = 3, seen: Any = None) -> Any:
        if maxlen and maxlevels and not seen and path.runs():
            try:
                return plain_repr(o, maxlen, maxlevels, ())
            except NotPlain:
                pass
        return original(o, maxlen, maxlevels, seen)

    trace.saferepr = amqp.saferepr = saferepr


def plain_repr(value: Any, room: int, levels: int, parents: tuple[int, ...]) -> str:
    """What `celery/utils/saferepr.py` gives, if that is shorter than `room`."""
    kind = type(value)
    if kind is str and len(value) < room:
        text: str = "'" + value.replace("'", "\\'") + "'"
    elif kind in NUMBERS:
        text = repr(value)
    elif kind in BRACKETS and id(value) not in parents:
        start, end = BRACKETS[kind]
        inner = items(value, room, levels - 1, (*parents, id(value))) if levels > 0 else "..."
        text = f"{start}{inner},)" if kind is tuple and len(value) == 1 else f"{start}{inner}{end}"
    else:
        raise NotPlain
    if len(text) >= room:
        raise NotPlain
    return text


def items(container: Any, room: int, levels: int, parents: tuple[int, ...]) -> str:
    texts = []
    is_dict, label = type(container) is dict, ""
    for value in container:
        if is_dict:
            if type(value) is not str or "'" in value:
                raise NotPlain
            label, value = f"'{value}': ", container[value]
        kind = type(value)
        # The most frequent types save a call.
        if kind is int:
            text = f"{label}{value}"
        elif kind is str and len(value) < room and "'" not in value:
            text = f"{label}'{value}'"
        else:
            text = label + plain_repr(value, room, levels, parents)
        room -= len(text)
        if room <= 0:
            raise NotPlain
        texts.append(text)
    return ", ".join(texts)
