"""Where the items of a loop come from: a query, a list, pages with tokens, or a function of the cursor.

The *cursor* says where a later run continues. A *begun* item has finished some of its steps, but not all.
`run.copy` gives a value as a later run reads it, after serializing. An *answer* is what the task's function returns.
"""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from datetime import date, datetime
from decimal import Decimal
from hashlib import sha256
from inspect import isawaitable
from itertools import islice
from typing import Any
from uuid import UUID

from celery.exceptions import SoftTimeLimitExceeded
from kombu.utils import json

from .key_order import KeyOrder, is_model
from .queries import OrderCheck, Pager
from .run import CheckpointError, Run

#: An item and its key. The key is read first, because the task may change or delete the item.
Pair = tuple[Any, Any]

#: Keys of these types need no `deepcopy`, which would cost more than the rest of an item.
IMMUTABLE = frozenset({int, str, float, bytes, date, datetime, Decimal, UUID})
#: The rows that one query fetches, unless a batch has more.
PAGE = 2000


class Source:
    """The loop calls `fetch` while `has_more`. Each call gives the pairs of item and key that follow `last`."""

    #: Describes the order of the cursor, so that a later run notices a change. `None` if the task supplies the keys.
    order: str | None = None
    has_more = True
    #: The last keys that existed when the loop began, as plain data. The loop leaves out items beyond them.
    ends: Any = None

    def start(self, cursor: Any, discard: Callable[[], None]) -> None:
        self.last, self.discard = cursor, discard  # `discard` drops the stored cursor, so a retry starts anew

    def refusal(self, order: str | None) -> str:
        """Why it cannot continue a loop that has begun in this other order."""
        change = f"its order from {order or 'its key'} to {self.order or 'its key'}"
        return f"has changed {change} since it began; keep that the same in all runs"

    def fetch(self) -> Iterable[Pair]:
        raise NotImplementedError

    async def async_fetch(self) -> AsyncIterator[Pair]:
        for pair in self.fetch():
            yield pair

    def cursor(self, key: Any) -> Any:
        """Where to continue after this item, or `None` if it is known to be the last."""
        return key

    def identity(self, key: Any) -> Any:
        """By what a later run recognizes this item."""
        return key

    def rows(self, key: Any) -> list[Any]:
        """The cursors by which a later run can fetch this item again, if any."""
        return []

    def begin_with(self, rows: list[Any]) -> None:
        """Makes the rows of a begun item the first page, since its steps may have taken them out of the filter."""


class Query(Source):
    def __init__(self, pager: Pager, batch: int) -> None:
        self.pager, self.order, self.size = pager, pager.order, max(batch, PAGE - PAGE % batch)
        self.begun: list[Any] = []

    @property
    def ends(self) -> Any:
        return self.pager.ends

    @ends.setter
    def ends(self, ends: Any) -> None:
        self.pager.ends = ends

    def fetch(self) -> Iterable[Pair]:
        return self.pairs(*self.next_page())

    async def async_fetch(self) -> AsyncIterator[Pair]:
        page = await self.pager.call(self.next_page)
        for pair in self.pairs(*page):
            yield pair

    def next_page(self) -> tuple[list[Any], list[Any]]:
        return self.pager.fetch_again(self.begun) if self.begun else self.pager.fetch(self.last, self.size)

    def pairs(self, items: list[Any], keys: list[Any]) -> Iterable[Pair]:
        self.has_more = bool(items or self.begun)
        self.begun = []
        if items:
            self.last = self.cursor(keys[-1])
        return self.pager.without_new(items, keys)  # drops the rows beyond `ends`

    def cursor(self, key: Any) -> Any:
        return self.pager.cursor(key)

    def identity(self, key: Any) -> Any:
        return self.pager.identity(key)

    def rows(self, key: Any) -> list[Any]:
        return [self.cursor(key)]

    def begin_with(self, rows: list[Any]) -> None:
        self.begun = rows


class Sequence(Source):
    """The key of an item is its number. The order holds a digest of all items, so a later run notices any change."""

    def __init__(self, name: str, items: Any, key: Callable[[Any], Any] | None) -> None:
        self.name, self.items, self.length = name, items, len(items)
        try:
            keys = list(map(key, items)) if key else items
            text = repr(keys) if isinstance(keys, range) else json.dumps(keys, sort_keys=True)
        except (TypeError, ValueError) as error:
            advice = "pass key=, which returns the id of an item"
            raise CheckpointError(f"{name!r}: a later run could not recognize the items ({error}); {advice}") from error
        self.order = f"a list of {self.length} items ({sha256(text.encode()).hexdigest()[:16]})"

    def refusal(self, order: str | None) -> str:
        return f"has changed from {order or 'a function'} to {self.order} since it began; make the list in a step"

    def fetch(self) -> Iterator[Pair]:
        self.has_more = False
        for index in range(self.last or 0, self.length):
            yield self.items[index], index + 1
            if len(self.items) != self.length:
                raise CheckpointError(f"{self.name!r}: the list has changed during its loop; pass a copy")


class Pages(Source):
    """The key of a page is its own token and the next one. A service may give another next one at each request."""

    order = "token"

    def __init__(self, run: Run, name: str, function: Callable[[Any], Any], token: Callable[[Any], Any]) -> None:
        self.run, self.name, self.function, self.token = run, name, function, token
        #: `earlier` is the token of page 1, 2, 4, 8 and so on. Meeting it again shows any cycle (Brent's method).
        self.count, self.earlier = 0, None

    def fetch(self) -> Iterable[Pair]:
        return [self.pair(self.function(deepcopy(self.last)))]

    async def async_fetch(self) -> AsyncIterator[Pair]:
        page = self.function(deepcopy(self.last))
        yield self.pair(await page if isawaitable(page) else page)

    def pair(self, page: Any) -> Pair:
        own, following = self.last, self.run.copy(self.name, self.token(page))
        self.has_more = following is not False and following not in (None, "", b"", [], {})
        self.count += 1
        if self.count & (self.count - 1) == 0:
            self.earlier = own
        if self.has_more and following in (own, self.earlier):
            rule = "the source must return the page of its argument, and the last page has the token None"
            raise CheckpointError(f"{self.name!r}: the token {following!r} comes twice; {rule}")
        self.last = following if self.has_more else None
        return page, (own, self.last)

    def cursor(self, key: Any) -> Any:
        return key[1]

    def identity(self, key: Any) -> Any:
        return key[0]


class Function(Source):
    """The task's own paging, which can be wrong in many ways."""

    def __init__(self, run: Run, name: str, function: Callable[[Any], Any], key: Callable[[Any], Any]) -> None:
        self.run, self.name, self.function, self.key = run, name, function, key
        #: The first key in the last answer.
        self.first = None
        self.query_order, self.key_order = OrderCheck(name, run.warn), KeyOrder(name, key, run.warn)
        #: Whether the "function" may be a query of MongoEngine or its `filter`. Both are callable, but take no key.
        self.may_be_query = isinstance(getattr(function, "__self__", function), (Iterable, AsyncIterable))

    def fetch(self) -> Iterable[Pair]:
        answer = self.ask()
        if self.needs_trial(answer):
            for item in islice(answer, 1):
                with self.trial(item) as key:
                    self.function(key)
            answer = self.ask()
        if hasattr(answer, "query"):
            self.query_order.check(answer, self.after)  # notices a queryset whose order may skip rows
        return (self.pair(item, answer) for item in answer)

    async def async_fetch(self) -> AsyncIterator[Pair]:
        answer = await awaited(self.ask())
        if self.needs_trial(answer):
            for item in await first_of(answer):
                with self.trial(item) as key:
                    await awaited(self.function(key))
            answer = await awaited(self.ask())
        if hasattr(answer, "query"):
            await self.query_order.async_check(answer, self.after)
        if isinstance(answer, AsyncIterable):
            async for item in answer:
                yield self.pair(item, answer)
        else:
            for item in answer:
                yield self.pair(item, answer)

    def ask(self) -> Any:
        # `after` is the argument of this call. `key_order` finds keys that return from an earlier, unordered answer.
        self.has_more, self.after = False, self.run.copy(self.name, self.last)
        self.key_order.on_answer()
        return self.function(self.run.copy(self.name, self.last))

    def needs_trial(self, answer: Any) -> bool:
        """Whether to test, before any work, that the source accepts a key. A real function might act on that key."""
        is_needed, self.may_be_query = self.may_be_query and self.last is None and callable(answer), False
        return is_needed

    @contextmanager
    def trial(self, item: Any) -> Iterator[Any]:
        """Refuses a source that fails with the key of this item."""
        key = self.run.copy(self.name, self.key(item))
        try:
            yield key
        except SoftTimeLimitExceeded:
            raise
        except Exception as error:
            reason = f"the source cannot continue after a key ({error!r})"
            advice = "pass a query of Django or SQLAlchemy, or a function that returns the items after a key"
            raise CheckpointError(f"{self.name!r}: {reason}; {advice}") from error

    def pair(self, item: Any, answer: Any) -> Pair:
        key = self.key(item)
        if key is None:
            # A lone item is a page whose key is the token of the next one. Among rows, the key would be a NULL.
            if isinstance(answer, (list, tuple)) and len(answer) == 1 and may_be_page(item):
                return item, None
            raise CheckpointError(f"{self.name!r}: the key of an item is None")
        # `has_more` is false for an answer's first item. Only that key is serialized, to compare it with stored ones.
        stored = key if self.has_more else self.run.copy(self.name, key)
        if key == self.last or stored == self.after or stored == self.first or self.key_order.repeats(item, key):
            self.discard()
            rule = "keys must be unique, and the source must return only the items after its argument, ordered by key"
            raise CheckpointError(f"{self.name!r}: the key {key!r} comes twice; {rule}")
        if not self.has_more:
            self.has_more, self.first = True, stored
        is_immutable = type(key) in IMMUTABLE or (type(key) is tuple and IMMUTABLE.issuperset(map(type, key)))
        self.last = key if is_immutable else deepcopy(key)
        return item, self.last


class Batches(Source):
    """A batch ends with its page, because the next page may depend on the work of this one."""

    def __init__(self, source: Source, size: int) -> None:
        self.source, self.size, self.order = source, size, source.order
        #: The size of a begun batch. It keeps that size even if a deploy has changed `batch=`.
        self.begun = 0

    @property
    def ends(self) -> Any:
        return self.source.ends

    @ends.setter
    def ends(self, ends: Any) -> None:
        self.source.ends = ends

    def start(self, cursor: Any, discard: Callable[[], None]) -> None:
        self.source.start(cursor, discard)

    def refusal(self, order: str | None) -> str:
        return self.source.refusal(order)

    def fetch(self) -> Iterator[Pair]:
        pairs = iter(self.source.fetch())
        while batch := list(islice(pairs, self.begun or self.size)):
            yield unzip(batch)
        self.has_more, self.begun = self.source.has_more, 0

    async def async_fetch(self) -> AsyncIterator[Pair]:
        batch = []
        async for pair in self.source.async_fetch():
            batch.append(pair)
            if len(batch) == (self.begun or self.size):
                yield unzip(batch)
                batch = []
        if batch:
            yield unzip(batch)
        self.has_more, self.begun = self.source.has_more, 0

    def cursor(self, key: Any) -> Any:
        return self.source.cursor(key[-1])

    def identity(self, key: Any) -> Any:
        parts = [self.source.identity(one) for one in key]
        return f"{parts[0]} to {parts[-1]} ({sha256(repr(parts).encode()).hexdigest()[:16]})"

    def rows(self, key: Any) -> list[Any]:
        return [row for one in key for row in self.source.rows(one)]

    def begin_with(self, rows: list[Any]) -> None:
        self.begun = len(rows)
        self.source.begin_with(rows)


async def awaited(answer: Any) -> Any:
    return await answer if isawaitable(answer) and not isinstance(answer, AsyncIterable) else answer


async def first_of(answer: Any) -> list[Any]:
    if not isinstance(answer, AsyncIterable):
        return list(islice(answer, 1))
    async for item in answer:
        return [item]
    return []


def may_be_page(item: Any) -> bool:
    return item is not None and type(item) is not list and not is_model(item)


def unzip(pairs: list[Pair]) -> Pair:
    items, keys = zip(*pairs)
    return list(items), keys
