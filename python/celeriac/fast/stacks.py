"""A fast path for the stacks of the current task and request. It reads their storage without Celery's exceptions."""

from __future__ import annotations

from functools import cache
from typing import Any

from celery.utils import threads
from celery.utils.threads import Local

from ..compat.patch import replace_directly, require_stock


@cache
def install() -> None:
    """Must precede the tracers, which keep references to `push` and `pop`. A patched `Local` gets Celery's methods."""
    cls = threads._LocalStack
    require_stock(Local, "__getattr__", "__setattr__", "__release_local__")
    require_stock(cls, "__len__", "push", "pop")  # raises if the app has replaced one of them
    require_stock(cls.top, "fget")
    read, write, release, original_top = Local.__getattr__, Local.__setattr__, Local.__release_local__, cls.top.fget

    def top(self: Any) -> Any:
        if type(local := self._local) is not Local or Local.__getattr__ is not read:
            return original_top(self)
        try:
            return local.__storage__[local.__ident_func__()]["stack"][-1]
        except LookupError:
            return None

    def __len__(self: Any) -> int:
        if type(local := self._local) is Local and Local.__getattr__ is read:
            try:
                return len(local.__storage__[local.__ident_func__()]["stack"])
            except LookupError:
                return 0
        return original_len(self)  # type: ignore[no-any-return]

    def push(self: Any, obj: Any) -> Any:
        """The fast path covers only a push onto a thread's empty stack, and in `pop` only its last item."""
        if type(local := self._local) is Local and Local.__getattr__ is read and Local.__setattr__ is write:
            storage, thread = local.__storage__, local.__ident_func__()
            if thread not in storage:
                storage[thread] = {"stack": (stack := [obj])}
                return stack
        return original_push(self, obj)

    def pop(self: Any) -> Any:
        if type(local := self._local) is Local and Local.__getattr__ is read and Local.__release_local__ is release:
            storage, thread = local.__storage__, local.__ident_func__()
            try:
                (obj,) = storage[thread]["stack"]
            except (LookupError, ValueError):
                pass
            else:
                del storage[thread]
                return obj
        return original_pop(self)

    # `replace_directly` sets a method of the class, and returns the one that it has replaced.
    original_len, original_push, original_pop = (replace_directly(cls, method) for method in (__len__, push, pop))
    cls.top = property(top)
