"""Lets a new thread use the `threading.local` values of another. Both then have the same dictionary in each object.

CPython has no interface for this, and keeps these dictionaries in two ways. `can_lend` tries the one that it finds.
"""

from __future__ import annotations

import gc
import threading
import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import Any


class StateLoan:
    """Before Python 3.12.5, the state of a thread has an entry for each object."""

    def __init__(self) -> None:
        self.owner = thread_state()

    @contextmanager
    def taken(self, withheld: Iterable[Any]) -> Iterator[None]:
        own, skipped = thread_state(), {f"thread.local.{id(each):#x}" for each in withheld}

        def entries(state: dict[Any, Any]) -> dict[str, Any]:
            found = state.copy().items()
            return {key: each for key, each in found if str(key).startswith("thread.local.") and key not in skipped}

        own.update(entries(self.owner))
        try:
            yield
        finally:
            for key, entry in entries(own).items():
                self.owner.setdefault(key, entry)

    def settle(self) -> None:
        """The borrower has done that."""


class KeyLoan:
    """Later, each object has a dictionary by the keys of the threads, and watches a sentinel of each thread."""

    def __init__(self) -> None:
        self.key, self.sentinel = key_and_sentinel()
        #: The objects that the borrower has used first, and their values.
        self.added: list[tuple[Any, dict[str, Any]]] = []

    @contextmanager
    def taken(self, withheld: Iterable[Any]) -> Iterator[None]:
        (key, sentinel), skipped = key_and_sentinel(), set(map(id, withheld))
        lent = {id(each): table for each, table in tables(self.key, self.sentinel) if id(each) not in skipped}
        for table in lent.values():
            table[key] = table[self.key]
        try:
            yield
        finally:
            for table in lent.values():
                table.pop(key, None)
            self.added = [(each, table[key]) for each, table in tables(key, sentinel) if id(each) not in skipped]

    def settle(self) -> None:
        for each, values in self.added:
            with suppress(Exception):  # the `__init__` of a subclass runs
                threading.local.__getattribute__(each, "__dict__").update(values)


def offer() -> StateLoan | KeyLoan:
    """The owner calls this, the borrower `taken`, and then the owner `settle`."""
    return KeyLoan() if has_sentinels() else StateLoan()


@cache
def can_lend() -> bool:
    def borrow() -> None:
        with suppress(Exception), loan.taken([withheld]):
            added.value = lent.value, hasattr(withheld, "value")

    lent, withheld, added = threading.local(), threading.local(), threading.local()
    lent.value = withheld.value = 1
    with suppress(Exception):
        loan = offer()
        (thread := threading.Thread(target=borrow)).start()
        thread.join()
        loan.settle()
    return getattr(added, "value", None) == (1, False)


@cache
def has_sentinels() -> bool:
    return any(type(each) is set for each in gc.get_referents(threading.local()))


def thread_state() -> dict[Any, Any]:
    import ctypes

    # The reference is borrowed, so ctypes must not take it as its own.
    state: dict[Any, Any] = ctypes.cast(state_address()(), ctypes.py_object).value
    return state


@cache
def state_address() -> Any:
    import ctypes

    return ctypes.PYFUNCTYPE(ctypes.c_void_p)(("PyThreadState_GetDict", ctypes.pythonapi))


def key_and_sentinel() -> tuple[Any, Any]:
    """Those of the calling thread. They are not kept there, because a sentinel must end with its thread."""
    probe = threading.local()
    (watcher,) = next(each for each in gc.get_referents(probe) if type(each) is set)
    return watcher.__callback__.__self__[1], watcher()


def tables(key: Any, sentinel: Any) -> Iterator[tuple[Any, dict[Any, Any]]]:
    """The objects that a thread has used, each with its dictionaries by thread."""
    for watcher in weakref.getweakrefs(sentinel):
        if (callback := watcher.__callback__) and (local := callback.__self__[0]()) is not None:
            yield from ((local, each) for each in gc.get_referents(local) if type(each) is dict and key in each)
