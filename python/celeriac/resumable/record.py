"""The stored form of a call's checkpoints. `crates/worker/src/task/resume/record.rs` describes its top fields.

The task itself is a *scope*, and so is each *begun* (unfinished) item of a loop with steps or loops. A scope has:

| field | content |
|---|---|
| `steps`, `cursors`, `loops` | by name: the values of steps, the keys of the last finished items, the ended loops |
| `place` | the name of the last step or loop that has begun |
| `handlers` | by name: the steps that ran while an exception was raised |
| `orders` | by loop: what its cursor means, unless that is the task's own key |
| `ends` | by unfinished loop: the last values of its query's keys when it began; a reader may ignore them |
| `states` | by loop: a list of the states of the loops around it, outermost first, and then its own |
| `inner` | by loop: a list of the scopes of begun items |

An item's scope also has `item`, which identifies it, `before`, the states at its start, and `rows`, the cursors of its
rows in a query.

Records are written as version 2. One of version 1 has no `orders`, `states` or `inner`.
"""

from __future__ import annotations

from typing import Any
from uuid import uuid4

Record = dict[str, Any]

VERSIONS = (1, 2)
TABLES = ("steps", "cursors", "loops", "handlers", "ends", "orders", "states", "inner")


def new_record(call: str = "", key: str | None = None) -> Record:
    head = {"version": 2, "call": call, "key": key or str(uuid4()), "handovers": 0}
    return {**head, "step": None, "cursor": None, "steps": {}, "cursors": {}, "loops": {}}


def scope_of(record: Record) -> Record:
    return {"place": record.get("place") or record.get("step"), **{name: record.get(name) or {} for name in TABLES}}


def with_scope(record: Record, scope: Record) -> Record:
    return {**record, **scope, "version": 2}
