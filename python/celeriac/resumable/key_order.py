"""Notices a loop's source function that filters by its key but orders by something else, and so skips items.

The *source* gets the key of the last finished item, and its *answer* has the next items. Unordered keys alone prove
nothing, since a service may look an id up to continue after it. A source that also repeats a key has skipped others.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

#: The types that Python and databases order alike. Texts may differ by collation.
NUMBERS = frozenset({int, float, Decimal, date, datetime})
COMPARABLE = NUMBERS | {str, bytes, UUID, tuple}
MAX_KEYS = 10_000


class KeyOrder:
    def __init__(self, name: str, key: Callable[[Any], Any], warn: Callable[[str], None]) -> None:
        self.name, self.key, self.warn = name, key, warn
        #: The last keys of the current answer. `rises` has `True` if they have risen, and `False` if they have fallen.
        self.keys: deque[Any] = deque(maxlen=MAX_KEYS)
        self.rises: set[bool] = set()
        #: The keys of the answer before, if they were in no order.
        self.earlier: set[str] = set()

    def on_answer(self) -> None:  # the source has begun its next answer
        self.earlier = set(map(repr, self.keys)) if len(self.rises) > 1 else set()  # both directions: no order
        self.keys.clear()
        self.rises.clear()

    def repeats(self, item: Any, key: Any) -> bool:
        """Whether the key was in the previous answer, whose keys had no order."""
        if type(key) not in COMPARABLE:
            return False
        return any(map(self.add, self.keys_of_rows(item, key))) if type(item) is list else self.add(key)

    def keys_of_rows(self, batch: list[Any], key: Any) -> list[Any]:
        """The key of each row if the item is a batch: a list of rows whose key is that of its last. Else only `key`."""
        try:
            is_batch = is_model(batch[-1]) or (isinstance(batch[-1], (dict, tuple)) and type(key) in NUMBERS)
            if is_batch and self.key(batch[-1:]) == key:
                return [self.key([row]) for row in batch]
        except (AttributeError, LookupError, TypeError, ValueError):
            pass
        return [key]

    def add(self, key: Any) -> bool:
        """Notes a key, and returns whether `earlier` has it. Only numbers and times in no order cause a warning."""
        if self.keys and len(self.rises) < 2 and key != self.keys[-1]:
            try:
                self.rises.add(key > self.keys[-1])
            except TypeError:
                return False
            if len(self.rises) > 1 and type(key) in NUMBERS:
                self.warn(f"gets the items of {self.name!r} out of the order of their keys; some may be skipped")
        self.keys.append(key)
        return bool(self.earlier) and repr(key) in self.earlier


def is_model(item: Any) -> bool:
    """Whether it is an instance of a model of Django (`_meta`) or of SQLAlchemy (`__mapper__`)."""
    return hasattr(type(item), "_meta") or hasattr(type(item), "__mapper__")
