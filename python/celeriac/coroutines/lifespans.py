"""The app's resources on a loop. This needs no worker, so the same code runs in a web server and on Celery."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import Context
from inspect import isasyncgenfunction
from typing import Any, Generic, TypeVar

T = TypeVar("T")

_declared: list[Lifespan[Any]] = []
#: By lifespan and loop. Those that are open are in the order in which they became so.
_holders: dict[tuple[Lifespan[Any], asyncio.AbstractEventLoop], Holder] = {}


def lifespan(function: Callable[[], AsyncIterator[T]]) -> Lifespan[T]:
    """Decorates an `async def` that opens a resource, yields it once, and closes it.

    A worker runs it on each of its loops, from before the first task to the end of the process.
    """
    if not isasyncgenfunction(function):
        raise TypeError(f"a lifespan is an `async def` with a `yield`, which {function!r} is not")
    _declared.append(declared := Lifespan(function))
    return declared


class Lifespan(Generic[T]):
    def __init__(self, function: Callable[[], AsyncIterator[T]]) -> None:
        self.name = function.__qualname__
        self.manager = asynccontextmanager(function)

    async def __call__(self) -> T:
        """The resource of the running loop. If it fails to open, the next call tries again."""
        key = self, asyncio.get_running_loop()
        value: T = await (_holders.get(key) or Holder(*key)).value()
        return value

    async def close(self) -> None:
        """Closes the resource of the running loop, if it is open."""
        if holder := _holders.get((self, asyncio.get_running_loop())):
            holder.cancel()
            await asyncio.wait([holder.task])


class Holder:
    """One task opens and closes a resource, as task groups require. `asyncio.run` cancels it at its end."""

    def __init__(self, declared: Lifespan[Any], loop: asyncio.AbstractEventLoop) -> None:
        for key in _holders.copy():
            if key[1].is_closed():
                _holders.pop(key, None)
        self.key = declared, loop
        self.opened = loop.create_future()
        self.waiters = 0
        # The resource must not keep the request or the span of its first user.
        self.task = Context().run(asyncio.Task, self.hold(declared), loop=loop)
        self.task.add_done_callback(self.forget)
        _holders[self.key] = self

    async def value(self) -> Any:
        self.waiters += 1
        try:
            return await asyncio.shield(self.opened)
        finally:
            self.waiters -= 1
            if not self.waiters and not self.opened.done():  # an attempt that hangs must not stall later callers
                self.cancel()

    async def hold(self, declared: Lifespan[Any]) -> None:
        try:
            async with declared.manager() as value:
                if not self.opened.done():
                    _holders[self.key] = _holders.pop(self.key)
                    self.opened.set_result(value)
                    with suppress(asyncio.CancelledError):
                        await asyncio.Event().wait()
                self.forget()
        except Exception as error:
            if self.opened.done():
                logging.getLogger(__name__).exception("The lifespan %s has failed", declared.name)
            else:
                self.opened.set_exception(error)
            self.forget()

    def cancel(self) -> None:
        self.forget()
        self.task.cancel()

    def forget(self, *_: Any) -> None:
        self.opened.cancel()
        if _holders.get(self.key) is self:
            del _holders[self.key]


async def open_all() -> None:
    for declared in _declared:
        await declared()


async def close_all() -> None:
    for declared, loop in reversed(_holders.copy()):
        if loop is asyncio.get_running_loop():
            await declared.close()
