"""`celeriac.lifespan`: a resource, such as a client, that opens once on each event loop. It needs no worker."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import Context
from functools import partial
from inspect import isasyncgenfunction
from time import monotonic
from typing import Any, Generic, TypeVar, overload

T = TypeVar("T")

#: After a failure, tasks wait at most so many seconds for the next attempt, since they may not need the resource.
RETRY_WAIT = 1.0

logger = logging.getLogger(__name__)

#: The lifespans that are not lazy, which a worker opens before a task.
_declared: list[Lifespan[Any]] = []
#: The holder of each lifespan on each loop, in the order of opening. `close_all` closes them in reverse.
_holders: dict[tuple[Lifespan[Any], asyncio.AbstractEventLoop], Holder] = {}


@overload
def lifespan(function: Callable[[], AsyncIterator[T]], *, lazy: bool = ...) -> Lifespan[T]: ...
@overload
def lifespan(*, lazy: bool = ...) -> Callable[[Callable[[], AsyncIterator[T]]], Lifespan[T]]: ...
def lifespan(function: Any = ..., *, lazy: bool = False) -> Any:
    """Decorates an `async def` that opens a resource, yields it once, and closes it.

    A worker runs it on each of its loops, from before the first task to the end of the process. A `lazy` one
    opens only when a task asks for it.
    """
    if function is ...:
        return partial(lifespan, lazy=lazy)
    if not isasyncgenfunction(function):
        raise TypeError(f"a lifespan is an `async def` with a `yield`, which {function!r} is not")
    declared = Lifespan(function)
    if not lazy:
        _declared.append(declared)
    return declared


class Lifespan(Generic[T]):
    def __init__(self, function: Callable[[], AsyncIterator[T]]) -> None:
        self.name = function.__qualname__
        self.manager = asynccontextmanager(function)
        #: Whether the last attempt to open it has failed or was given up.
        self.has_failed = False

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
    """Keeps one resource open. One asyncio task opens and closes it, as task groups require. Cancelling closes it."""

    def __init__(self, declared: Lifespan[Any], loop: asyncio.AbstractEventLoop) -> None:
        for key in _holders.copy():
            if key[1].is_closed():
                _holders.pop(key, None)
        self.key = declared, loop
        self.opened = loop.create_future()
        self.waiters, self.began = 0, monotonic()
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
                    _holders[self.key] = _holders.pop(self.key)  # moves it to the end
                    self.opened.set_result(value)
                    declared.has_failed = False
                    with suppress(asyncio.CancelledError):
                        await asyncio.Event().wait()
                self.forget()
        except Exception as error:
            if self.opened.done():
                logger.exception("The lifespan %s has failed", declared.name)
            else:
                self.opened.set_exception(error)
                self.opened.exception()  # asyncio would log it if no task waits
            self.forget()

    def cancel(self) -> None:
        self.forget()
        self.task.cancel()

    def forget(self, *_: Any) -> None:
        self.opened.cancel()
        if _holders.get(self.key) is self:
            del _holders[self.key]


async def open_all() -> None:
    """Opens the declared lifespans. If one fails, the task runs anyway, and gets the error only if it uses that one."""
    for declared in _declared:
        loop = asyncio.get_running_loop()
        holder = _holders.get((declared, loop)) or Holder(declared, loop)
        if holder.opened.done():
            continue
        if not declared.has_failed:
            await wait_for_opening(declared, holder)
        elif (seconds := holder.began + RETRY_WAIT - monotonic()) > 0:
            await asyncio.wait([holder.opened], timeout=seconds)


async def wait_for_opening(declared: Lifespan[Any], holder: Holder) -> None:
    try:
        await holder.value()
    except asyncio.CancelledError:
        declared.has_failed = declared.has_failed or holder.opened.cancelled()
        raise
    except Exception:
        if not declared.has_failed:
            logger.exception("The lifespan %s cannot open. Tasks run without it, and try again.", declared.name)
        declared.has_failed = True


async def close_all() -> None:
    for declared, loop in reversed(_holders.copy()):
        if loop is asyncio.get_running_loop():
            await declared.close()
