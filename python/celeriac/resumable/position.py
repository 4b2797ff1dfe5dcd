"""How far one loop of `each` has come: its cursor, its states, and the checkpoints inside its current item.

The loop sets `key` before each item, and calls `advance` after it and `finish` at its end. Only at a checkpoint does
`write` copy the cursor into the `scope` around the loop, whose tables `record.py` describes. An item is *begun* if it
has steps or loops of its own, and is not finished. Its scope is stored in the table `inner`.

A *scope* holds the checkpoints of the task or of one item. The *cursor* is the key of the last finished item, and the
*states* are the values of `loop.state` of this loop and those around it. The source's `order` says what a cursor means,
and its `ends` are the last keys that existed when the loop began.

`run.cursors` is an ordered set of the loops that the next checkpoint has to `write`. `run.resumed` lists the scopes of
items that an earlier run has begun. Such a scope's `awaited` is the step or loop at which that run has stopped.
"""

from __future__ import annotations

from collections.abc import Callable
from time import monotonic
from typing import Any

from celery.utils.saferepr import saferepr

from .record import Record
from .run import WITHIN_LOOPS, CheckpointError, Run
from .scope import Scope
from .sources import Source
from .states import States, is_same

NO_ITEM = object()
#: The most items that keep their inner checkpoints although the source has not returned them again.
MAX_BEGUN = 10


class Position:
    iterator: Callable[[], Any]

    def __init__(self, run: Run, name: str, source: Source, own_state: list[Any]) -> None:
        self.run, self.name, self.source = run, name, source
        self.scope = run.begin(name)  # the scope around this loop
        if run.steps:  # the steps that have begun and not ended
            raise CheckpointError(f"{name!r}: a loop cannot run beside a step")
        self.data = self.scope.data
        self.states = States([*(run.loops[-1].states if run.loops else ()), *own_state])
        self.has_ended = name in self.data["loops"]  # the table of finished loops
        if self.has_ended or self.data["cursors"].get(name) is not None or name in self.data["inner"]:
            self.resume()
        #: The key of the current item, and its scope if it has steps or loops.
        self.key: Any = NO_ITEM
        self.inner: Scope | None = None
        #: The key of the last finished item, and the states at its end. One assignment changes both.
        self.finished: tuple[Any, bytes] = NO_ITEM, self.states.snapshot()
        #: Whether the end of the current item needs nothing but a new cursor.
        self.is_routine = False
        source.start(self.data["cursors"].get(name), self.discard)
        for begun in self.data["inner"].get(name, [])[-1:]:
            source.begin_with(begun.get("rows", []))  # first, as the item's steps may have taken them out of the filter

    def resume(self) -> None:
        states = self.data["states"].get(self.name, [])
        order, refusal = self.data["orders"].get(self.name), None
        if order != self.source.order and not self.has_ended:
            refusal = self.source.refusal(order)
        elif len(states) != len(self.states):
            refusal = "has changed whether it has a state since it began; keep that the same in all runs"
        if refusal:
            raise CheckpointError(f"{self.name!r} {refusal}, or rename the loop to start it anew")
        self.source.ends = self.data["ends"].get(self.name)
        self.states.restore(self.run.copy(self.name, states))  # `copy` is a round trip through the serializer

    def open(self, iterator: Callable[[], Any]) -> None:
        """Registers the loop as the innermost one of the run. `iterator` is a weak reference to its generator."""
        self.iterator = iterator
        self.run.loops.append(self)
        WITHIN_LOOPS.set(tuple(self.run.loops))
        if not self.has_ended:
            self.run.cursors[self] = None

    def scope_of_item(self) -> Scope | None:
        if self.inner is None and self.key is not NO_ITEM:
            self.is_routine = False
            self.inner = Scope(self.data_of_item(), self.run.warn)
            if self.inner.awaited is not None:
                self.run.resumed.append(self.inner)
        return self.inner

    def data_of_item(self) -> Record:
        """The stored scope of the current item, or a new one. It becomes the last entry of the loop's `inner`."""
        item = self.run.copy(self.name, self.source.identity(self.key))
        before = self.states.storable(self.run, self.finished[1])
        begun: list[Record] = self.data["inner"].get(self.name, [])
        rows = self.source.rows(self.key)  # the cursors by which a later run can fetch this item again, if any
        # A batch stays the same item although some of its rows have been deleted.
        data = next((one for one in begun if is_same(one["item"], item) or shares_a_row(one, rows)), None)
        others = [one for one in begun if one is not data and not one.get("rows")]
        if begun and data is None:
            self.warn_of(begun[-1])
        # The item starts anew if the states have changed since it began: its inner loops would restore outdated ones.
        if data is None or data.get("states") and not is_same(data["before"], before):
            data = {"item": item, "before": before, "rows": rows}
        self.data["inner"][self.name] = [*others[-MAX_BEGUN:], data]
        self.put("ends", self.source.ends)
        return data

    def warn_of(self, begun: Record) -> None:
        item = saferepr(begun["item"], 100)
        self.run.warn(f"does not continue {self.name!r} with the begun item {item}; its work may be missing or repeat")

    def advance(self) -> bool:
        """Counts the current item as finished, and returns whether a checkpoint is due."""
        run = self.run
        is_due = monotonic() >= run.due
        # `finish_item` is true if the item may have left a database transaction open.
        if is_due or not self.is_routine or run.transactions.finish_item():
            self.check_end_of_item()
        self.finished = self.key, self.states.snapshot() if self.states else b""
        run.cursors[self] = None
        self.key = NO_ITEM
        if self.inner:
            self.drop_inner(self.inner)
        return is_due

    def check_end_of_item(self) -> None:
        run = self.run
        # If the run has stopped, the loop's body has swallowed the interruption of an inner step or loop.
        run.raise_if_stopped()
        if run.steps or self not in run.loops:
            raise CheckpointError(f"{self.name!r}: a step or loop must end within the item in which it has begun")
        while run.loops[-1] is not self:  # an inner loop was left by `break`; resuming it is an error
            run.loops.pop().is_routine = False
        run.require_commit(self.name)  # raises within an open database transaction
        self.states.check_arguments()  # raises if the task has changed the object that it passed as `state=`
        if not run.is_in_handler():  # the task is not handling an exception
            run.on_progress(self.scope, self.name)  # warns if the run has skipped an `awaited` step or loop
        if self.name in self.data["inner"]:  # an earlier run may have begun this item
            self.scope_of_item()
        self.is_routine = self.name not in self.data["inner"]

    def drop_inner(self, inner: Scope) -> None:
        self.inner = None
        begun = self.data["inner"][self.name]
        begun.pop()
        if not begun:
            del self.data["inner"][self.name]
        if inner in self.run.resumed:
            first = self.run.resumed.index(inner)
            for scope in self.run.resumed[first:]:
                scope.on_end()  # warns if the item has not reached its `awaited`
            del self.run.resumed[first:]

    def finish(self) -> bool:
        """Ends the loop, and returns whether to store that now. For an inner loop, it would cost a write per item."""
        if self in self.run.loops:
            del self.run.loops[self.run.loops.index(self) :]
        if self.has_ended:
            return False
        self.has_ended = True
        self.run.cursors[self] = None
        for begun in self.data["inner"].pop(self.name, ()):
            self.warn_of(begun)
        return not self.run.loops

    def write(self) -> None:
        """Brings the scope up to date. A soft time limit may interrupt this, so it can be repeated."""
        (key, snapshot), name = self.finished, self.name
        self.put("states", self.states.storable(self.run, snapshot))
        self.put("orders", self.source.order)
        self.put("ends", not self.has_ended and self.source.ends)
        if key is not NO_ITEM:
            cursor = self.data["cursors"][name] = self.source.cursor(key)
            self.run.has_advanced = True
            self.run.scope.data.update(step=name, cursor=saferepr(cursor, 200)[:200])
        if self.has_ended or (key is not NO_ITEM and self.data["cursors"][name] is None):  # the item was the last
            self.data["loops"][name] = True

    def put(self, table: str, value: Any) -> None:
        if value:
            self.data[table][self.name] = value
        else:
            self.data[table].pop(self.name, None)

    def discard(self) -> None:
        """The cursor cannot be trusted, so a retry starts the loop anew."""
        self.run.cursors.pop(self, None)
        self.run.keep_cursors()  # writes the other loops
        for table in "cursors", "states", "inner":
            self.data[table].pop(self.name, None)
        self.run.renew_record(self.name)  # copies the changed scopes into the record of the run


def shares_a_row(begun: Record, rows: list[Any]) -> bool:
    return bool(rows) and rows[0] in begun.get("rows", ())
