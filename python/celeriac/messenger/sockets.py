"""Finds the sockets to the messenger. A process has one worker, unless its tests start several."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any


class Sockets:
    #: From the messenger's start to its end (`link.py`).
    link: Any = None
    #: While the messenger takes calls (`calls.py`).
    channel: Any = None

    @contextmanager
    def selected(self) -> Iterator[None]:
        token = _selected.set(self)
        try:
            yield
        finally:
            _selected.reset(token)


ALL = [Sockets()]
_selected: ContextVar[Sockets] = ContextVar("sockets")


def current() -> Sockets:
    """Those that this thread has selected, or else those of the newest worker."""
    return _selected.get(ALL[-1])
