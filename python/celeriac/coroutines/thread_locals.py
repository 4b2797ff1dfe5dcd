"""Lets a new thread, the borrower, use the `threading.local` values of another, the owner.

A `threading.local` object, here a "local", has a dictionary of values for each thread. A loan makes both threads find
the same one. The owner calls `offer`, the borrower works within `taken`, and then the owner calls `settle`. The owner
also gets the values of each local that the borrower has used first.

CPython has no interface for this. `StateLoan` and `KeyLoan` each rest on one of the two layouts that its
`Modules/_threadmodule.c` has had. `can_lend` tries a loan, so an unknown layout only turns lending off.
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
    """Before Python 3.12.5, each thread has a dictionary of state, with an entry for each local that it has used:

        PyThreadState_GetDict() == {"thread.local.<address of the local>": <holder of the values>, ...}

    The loan copies these entries to the borrower's state, and new ones back.
    """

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
        """`taken` has already copied the new entries back."""

    def used(self) -> list[Any]:
        """The owner's locals. Each holder has a weak reference, whose callback is bound to a weak reference to it."""
        holders = (each for key, each in self.owner.copy().items() if str(key).startswith("thread.local."))
        callbacks: list[Any] = [watcher.__callback__ for each in holders for watcher in weakref.getweakrefs(each)]
        return [local for each in callbacks if each and (local := each.__self__()) is not None]


class KeyLoan:
    """From Python 3.12.5, each thread has two plain objects: a key, and a sentinel that dies with the thread.

    A local (`localobject` in C) has two fields, which only `gc.get_referents` shows to Python:

        localdicts          its "table", a dict: {key of a thread: values of that thread}
        thread_watchdogs    a set with a "watcher" for each of these threads

    A watcher is a weak reference to the thread's sentinel. Its callback removes the thread from the table, and is bound
    to what it needs for that (`create_sentinel_wr` in C):

        watcher.__callback__.__self__ == (weak reference to the local, key of the thread)

    The loan enters the owner's values under the borrower's key, in the table of each local that the owner has used.
    """

    def __init__(self) -> None:
        self.key, self.sentinel = key_and_sentinel()
        #: The locals that the borrower has used first, and their values.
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
        """Copies the added values in the owner's thread, since only an access there creates the owner's watcher."""
        for each, values in self.added:
            with suppress(Exception):  # the `__init__` of a subclass runs
                values_of(each).update(values)

    def used(self) -> list[Any]:
        return [each for each, _ in tables(self.key, self.sentinel)]


def offer() -> StateLoan | KeyLoan:
    return KeyLoan() if has_sentinels() else StateLoan()


def used() -> list[Any]:
    """The locals that the calling thread has used."""
    return offer().used()


def values_of(local: Any) -> dict[str, Any]:
    """Those of the calling thread."""
    values: dict[str, Any] = threading.local.__getattribute__(local, "__dict__")
    return values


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
        return added.value == (1, False) and any(each is lent for each in used())
    return False


@cache
def has_sentinels() -> bool:
    """Only in the layout of `KeyLoan` does a local have a set."""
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
    """The calling thread's key and sentinel. They are not cached, because a sentinel must die with its thread."""
    probe = threading.local()  # a new local has one watcher, for the thread that creates it
    (watcher,) = next(field for field in gc.get_referents(probe) if type(field) is set)
    _, key = watcher.__callback__.__self__
    return key, watcher()


def tables(key: Any, sentinel: Any) -> Iterator[tuple[Any, dict[Any, Any]]]:
    """The locals that a thread has used, each with its table. The watchers of the thread's sentinel lead to them."""
    for watcher in weakref.getweakrefs(sentinel):
        if not (callback := watcher.__callback__):
            continue
        reference, _ = callback.__self__
        if (local := reference()) is not None:
            # The keywords for the `__init__` of a subclass are a dict too, but lack the key.
            yield from ((local, field) for field in gc.get_referents(local) if type(field) is dict and key in field)
