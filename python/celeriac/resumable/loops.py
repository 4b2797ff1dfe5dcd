"""`celeriac.each`: a loop that stores the key of its last finished item, the *cursor*, and continues after that."""

from __future__ import annotations

import weakref
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Iterator
from copy import deepcopy
from time import monotonic
from typing import Any, Generic, TypeVar, Union, overload

from .cleanup import is_unwinding
from .position import Position
from .queries import pager_for
from .run import CheckpointError, Run, current
from .sources import Batches, Function, Pages, Query, Sequence, Source

T = TypeVar("T")
G = TypeVar("G")
Items = Union[Callable[[Any], Union[Iterable[T], AsyncIterable[T], Awaitable[Iterable[T]]]], Iterable[T]]
NO_STATE: Any = object()


@overload
def each(name: str, source: Items[T], key: Callable[[T], Any] = ..., *, state: Any = ...) -> Loop[T]: ...
@overload
def each(
    name: str, source: Items[T], key: Callable[[T], Any] = ..., *, batch: int, state: Any = ...
) -> Loop[list[T]]: ...
@overload
def each(name: str, source: Callable[[Any], Any], *, token: Callable[[Any], Any], state: Any = ...) -> Loop[Any]: ...
@overload
def each(name: str, source: Any, *, session: Any, batch: int = ..., state: Any = ...) -> Loop[Any]: ...
def each(
    name: str,
    source: Any,
    key: Any = None,
    *,
    batch: int | None = None,
    token: Any = None,
    session: Any = None,
    state: Any = NO_STATE,
) -> Loop[Any]:
    """The items that no earlier run has finished, for `for` or `async for`.

    An item is finished when the loop asks for the next. `source` is one of these:

    - a queryset of Django, or a `select` of SQLAlchemy with its `session`;
    - a list, a tuple or a range that is the same in all runs, as far as the `key` of each item shows;
    - a function that returns the page for a token, with `token`, which reads the next token from a page;
    - a function that gets the `key` of the last finished item, and returns some or all of the items after that one, in
      the order of their keys. It is called until it has none.

    Both functions get `None` at first. `batch` makes lists of at most so many items. `state` is the first value of the
    loop's attribute `state`, which is stored with the cursor.
    """
    run = current()
    pager = pager_for(name, source, session)
    is_sequence = isinstance(source, (list, tuple, range))
    if not isinstance(name, str) or not (pager or is_sequence or callable(source)):
        wanted = "a name and a function that returns the items after a key, a list, or a query"
        raise CheckpointError(f"expected {wanted}, not {type(name)} and {type(source)}")
    if batch is not None and (not isinstance(batch, int) or batch < 1):
        raise CheckpointError(f"{name!r}: batch must be a positive integer, not {batch!r}")
    items: Source
    if pager:
        refuse(name, "a query", key=key, token=token)
        items = Query(pager, batch or 1)
    elif is_sequence:
        refuse(name, "a list", token=token, session=session)
        items = Sequence(name, source, key)
    elif token is not None:
        refuse(name, "a source of pages", key=key, batch=batch, session=session)
        items = Pages(run, name, source, token)
    else:
        refuse(name, "a function", session=session)
        items = Function(run, name, source, key or (lambda item: item))
    return Loop(run, name, Batches(items, batch) if batch else items, state)


def refuse(name: str, kind: str, **options: Any) -> None:
    for option, value in options.items():
        if value is not None:
            raise CheckpointError(f"{name!r}: {kind} takes no {option}=")


class Loop(Generic[T]):
    #: The task's own value, such as a total. A later run gets it as it was after the last finished item.
    state: Any

    def __init__(self, run: Run, name: str, source: Source, state: Any) -> None:
        self.run, self.name, self.source = run, name, source
        self.has_state, self.is_used = state is not NO_STATE, False
        if self.has_state:
            scope = run.current_scope()  # the checkpoints of the task, or of the outer loop's current item
            # The stored list has the states of the enclosing loops first, and this loop's own last.
            stored = scope and scope.data["states"].get(name)
            self.state = deepcopy(stored[-1] if stored else state)
            #: The argument and a copy of it, to detect a task that changes the argument instead of `loop.state`.
            self.first_state = state, deepcopy(state)

    def __iter__(self) -> Iterator[T]:
        return self.open(self.items)

    def __aiter__(self) -> AsyncIterator[T]:
        return self.open(self.async_items)

    def __length_hint__(self) -> int:
        """`list`, `tuple` and `sorted` call this."""
        raise CheckpointError(f"{self.name!r}: collecting the items would count them as finished; use a for loop")

    def open(self, generator: Callable[[Position | None], G]) -> G:
        if is_unwinding(self.run):  # an interruption is unwinding the task, so a loop in its cleanup is empty
            return generator(None)
        if self.is_used:
            raise CheckpointError(f"the name {self.name!r} is used twice")
        if hasattr(self, "state") and not self.has_state:
            raise CheckpointError(f"{self.name!r}: pass the first state to each()")
        self.is_used = True
        position = Position(self.run, self.name, self.source, [self] if self.has_state else [])
        iterator = generator(position)
        position.open(weakref.ref(iterator))  # a dead reference shows that the task has left the loop
        return iterator

    def items(self, position: Position | None) -> Iterator[T]:
        if position is None:
            return
        if self.starts_with_checkpoint(position):
            self.run.checkpoint()
        while self.source.has_more and not position.has_ended:
            for item, key in self.source.fetch():
                position.key = key
                yield item
                if position.advance():  # counts the item as finished, and says whether a checkpoint is due
                    self.run.checkpoint()
        if position.finish():  # ends the loop, and says whether to store that now
            self.run.checkpoint(is_end=True)

    async def async_items(self, position: Position | None) -> AsyncIterator[T]:
        if position is None:
            return
        if self.starts_with_checkpoint(position):
            await self.run.async_checkpoint()
        while self.source.has_more and not position.has_ended:
            async for item, key in self.source.async_fetch():
                position.key = key
                yield item
                if position.advance():
                    await self.run.async_checkpoint()
        if position.finish():
            await self.run.async_checkpoint(is_end=True)

    def starts_with_checkpoint(self, position: Position) -> bool:
        """An outermost loop always does. An inner one starts once for each item, so it does only if one is due."""
        return not position.has_ended and (len(self.run.loops) == 1 or monotonic() >= self.run.due)
