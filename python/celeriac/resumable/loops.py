"""Loops with a cursor."""

from __future__ import annotations

import weakref
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Iterator
from copy import deepcopy
from datetime import date, datetime
from decimal import Decimal
from inspect import isawaitable
from time import monotonic
from typing import Any, Generic, TypeVar
from uuid import UUID

from .run import CheckpointError, current

T = TypeVar("T")
G = TypeVar("G")
#: A copy of these would cost more than the rest of an item.
IMMUTABLE = frozenset({int, str, float, bytes, date, datetime, Decimal, UUID})


def each(
    name: str,
    source: Callable[[Any], Iterable[T] | AsyncIterable[T] | Awaitable[Iterable[T]]],
    key: Callable[[T], Any] = lambda item: item,
) -> Loop[T]:
    """The items that no earlier run has finished, for `for` or `async for`.

    `source` gets the key of the last finished item, or `None`. It returns some or all of the items after that one, in
    the order of their keys, and is called again until it has none. An item is finished when the loop asks for the next.
    """
    return Loop(name, source, key)


class Loop(Generic[T]):
    def __init__(self, name: str, source: Callable[[Any], Any], key: Callable[[T], Any]) -> None:
        self.run, self.name, self.source, self.key = current(), name, source, key
        #: The keys of the last item, and of the first one in the last answer of the source.
        self.last = self.run.record["cursors"].get(name)
        self.first = None
        #: Whether an item has come since the source was called.
        self.has_items = name not in self.run.record["loops"]

    def __iter__(self) -> Iterator[T]:
        return self.open(self.items())

    def __aiter__(self) -> AsyncIterator[T]:
        return self.open(self.async_items())

    def open(self, iterator: G) -> G:
        self.run.begin(self.name, self.source)
        if self.run.steps:
            raise CheckpointError(f"{self.name!r}: a loop cannot run beside a step")
        self.run.loop = weakref.ref(iterator)
        return iterator

    def items(self) -> Iterator[T]:
        if self.has_items:
            self.run.checkpoint()
        while self.has_items:
            for item in self.fetch():
                self.enter(item)
                yield item
                if self.advance():
                    self.run.checkpoint()
        if self.finish():
            self.run.checkpoint(is_end=True)

    async def async_items(self) -> AsyncIterator[T]:
        if self.has_items:
            await self.run.async_checkpoint()
        while self.has_items:
            async for item in as_async(self.fetch()):
                self.enter(item)
                yield item
                if self.advance():
                    await self.run.async_checkpoint()
        if self.finish():
            await self.run.async_checkpoint(is_end=True)

    def __length_hint__(self) -> int:
        """`list`, `tuple` and `sorted` call this."""
        raise CheckpointError(f"{self.name!r}: collecting the items would count them as finished; use a for loop")

    def fetch(self) -> Any:
        if self.first is None:
            self.run.due = 0.0  # so that the first item shows a transaction which the source holds open
        self.has_items, self.after = False, self.run.copy(self.name, self.last)
        items = self.source(self.run.copy(self.name, self.last))
        if lacks_order(getattr(items, "query", None)):
            raise CheckpointError(f"{self.name!r}: the queryset needs order_by() for the key")
        return items

    def enter(self, item: T) -> None:
        """The key is read first, because the task may change or delete the item."""
        key = self.key(item)
        if key is None:
            raise CheckpointError(f"{self.name!r}: the key of an item is None")
        stored = key if self.has_items else self.run.copy(self.name, key)
        if key == self.last or stored == self.after or stored == self.first:
            # After this cursor, a retry would skip the other items with its key.
            self.run.cursors[self.name] = None
            rule = "keys must be unique, and the source must return only the items after its argument, ordered by key"
            raise CheckpointError(f"{self.name!r}: the key {key!r} comes twice; {rule}")
        if not self.has_items:
            self.has_items, self.first = True, stored
        is_immutable = type(key) in IMMUTABLE or type(key) is tuple and IMMUTABLE.issuperset(map(type, key))
        self.last = key if is_immutable else deepcopy(key)

    def advance(self) -> bool:
        """Returns whether a checkpoint is due."""
        run = self.run
        is_due = monotonic() >= run.due
        if is_due or run.transactions:
            run.require_commit(self.name)
        run.cursors[self.name] = self.last
        return is_due

    def finish(self) -> bool:
        """Returns false if an earlier run has finished it."""
        self.run.loop = None
        if self.name in self.run.record["loops"]:
            return False
        self.run.keep_cursors()
        self.run.keep("loops", self.name, True)
        return True


def lacks_order(query: Any) -> bool:
    """A Django model's default order does not count, because it is seldom that of the key."""
    return hasattr(query, "extra_order_by") and not (query.order_by or query.extra_order_by or query.is_empty())


async def as_async(items: Any) -> AsyncIterator[Any]:
    if isawaitable(items) and not isinstance(items, AsyncIterable):
        items = await items
    if isinstance(items, AsyncIterable):
        async for item in items:
            yield item
    else:
        for item in items:
            yield item
