"""The `state` of a loop of `each`: a small value, such as a total, that is stored together with its cursor."""

from __future__ import annotations

import pickle
from typing import Any

from .run import CheckpointError, Run


class States(list[Any]):
    """The loops whose `state` belongs to a cursor: those around its loop, and that loop itself."""

    def snapshot(self) -> bytes:
        """Copies the states, which an item that fails halfway may change in place. pickle is the quickest deep copy."""
        try:
            return pickle.dumps([loop.state for loop in self])
        except (pickle.PicklingError, AttributeError, TypeError) as error:
            raise CheckpointError(f"{self[-1].name!r}: its state cannot be stored: {error}") from error

    def differ_from(self, snapshot: bytes) -> bool:
        return not is_same(pickle.loads(snapshot), [loop.state for loop in self])

    def check_arguments(self) -> None:
        """Refuses a task that changes the object that it passed as `state=`. `first_state` has that and a copy."""
        for loop in self:
            if not is_same(*loop.first_state):
                raise CheckpointError(f"{loop.name!r}: change the loop's attribute `state`, and not its first value")

    def storable(self, run: Run, snapshot: bytes) -> list[Any]:
        """Refuses what the serializer would change, because only a later run would see the change."""
        values: list[Any] = pickle.loads(snapshot) if self else []
        for loop, value in zip(self, values):
            if not is_same(value, run.copy(loop.name, value)):
                advice = "use numbers, texts, lists, and plain dictionaries whose keys are texts"
                raise CheckpointError(f"{loop.name!r}: {run.serializer} would change its state; {advice}")
        return values

    def restore(self, values: list[Any]) -> None:
        seen: set[int] = set()
        for loop, value in zip(self, values):
            loop.state = overwrite(loop.state, value, seen)


def is_same(one: Any, other: Any) -> bool:
    if isinstance(one, (dict, list, tuple)) and (type(one) is not type(other) or len(one) != len(other)):
        return False
    if isinstance(one, dict):
        return all(key in other and is_same(value, other[key]) for key, value in one.items())
    if isinstance(one, (list, tuple)):
        return all(map(is_same, one, other))
    # NaN is not equal to itself, and nor is the copy of an object without `__eq__`.
    return bool(one == other) or pickle.dumps(one) == pickle.dumps(other)


def overwrite(old: Any, new: Any, seen: set[int]) -> Any:
    """Changes containers in place, because the task may have them in variables."""
    if type(old) is not type(new) or id(old) in seen:
        return new
    seen.add(id(old))
    if isinstance(old, dict):
        entries = {key: overwrite(old.get(key), value, seen) for key, value in new.items()}
        old.clear()
        old.update(entries)
    elif isinstance(old, list):
        old[:] = [overwrite(one, value, seen) for one, value in zip(old, new)] + new[len(old) :]
    elif isinstance(old, set):
        old.clear()
        old.update(new)
    else:
        return new
    return old
