"""The steps and loops of a task or of one item, and whether a run finds its way back to where the last one stopped.

`data` is the stored form (`record.py`). Its `place` is the last step or loop that has begun. `loops` has ended loops,
`cursors` and `inner` the progress of loops, and `handlers` the steps that ran while an exception was being handled.
"""

from __future__ import annotations

from collections.abc import Callable

from .record import TABLES, Record


class Scope:
    def __init__(self, data: Record, warn: Callable[[str], None]) -> None:
        self.data, self.warn = data, warn
        for table in TABLES:
            data.setdefault(table, {})
        #: The names that this run has used.
        self.names: set[str] = set()
        #: Where the last run stopped, until this one gets there.
        self.awaited: str | None = data.get("place")

    def reach(self, name: str, is_in_handler: bool) -> None:
        self.names.add(name)
        if name == self.awaited:
            self.awaited = None
        # A step in an exception handler does not become the `place`, since the next run may not raise that exception.
        if is_in_handler:
            return
        if self.awaited is None:
            self.data["place"] = name
        if name in self.data["handlers"]:
            self.warn(f"skips {name!r}, which ran when an earlier run failed; it may have cleaned up too early")

    def on_progress(self, name: str) -> None:
        if self.awaited is not None:
            self.warn(f"runs {name!r} before {self.awaited!r}, where its last run stopped; work may be missing")
            self.awaited, self.data["place"] = None, name

    def on_end(self) -> None:
        if self.awaited is not None:
            self.warn(f"has not reached {self.awaited!r}, where its last run stopped; work may be missing")

    def has_unfinished_loop(self) -> bool:
        return any(name not in self.data["loops"] for name in (*self.data["cursors"], *self.data["inner"]))
