"""What all fast paths share: they run only where the code that they replace is Celery's own."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from operator import is_
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Any

from . import sentry

#: The packages whose functions are no patch. `contextlib` wraps some of the others'.
STOCK = frozenset(("amqp", "celeriac", "celery", "contextlib", "kombu", "logging", "redis"))
#: The packages whose frames a traceback does not show.
HIDDEN = ("celeriac.fast", "celeriac.guards")


class Unavailable(Exception):
    """A fast path does not apply to this app. The text says why."""


class FastPath:
    """Whether one fast path runs in this process. `inspect stats` shows its `state`."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self.state = "on"
        self.on_change = on_change
        self.owners: list[Any] = []
        self.names: list[str] = []
        self.members: list[Any] = []
        #: Whether Sentry has wrapped something that it bypasses.
        self.is_watched = False

    def switch_off(self, reason: str) -> None:
        if self.state == "on":
            self.state = f"off: {reason}"
            self.on_change()

    def bypasses(self, owner: Any, *names: str) -> None:
        """Declares what the path does not call. It ends when the app replaces one of these later."""
        require_stock(owner, *names)
        self.owners += [owner] * len(names)
        self.names += names
        self.members += [getattr(owner, name) for name in names]
        self.is_watched = any(package_of(member) == sentry.PACKAGE for member in self.members)

    def runs(self) -> bool:
        """Asked at each call. It compares identities, because wrapt's wrappers are equal to what they wrap."""
        if self.state != "on":
            return False
        if all(map(is_, map(getattr, self.owners, self.names), self.members)):
            return True
        for owner, name, member in zip(self.owners, self.names, self.members):
            if getattr(owner, name) is not member:
                self.switch_off(patched(owner, name))
        return False


def replace(cls: type, function: Any) -> Any:
    """Replaces the method of that name where it is defined, so that a later patch of any class in between is called.

    Returns the original.
    """
    owner = next(base for base in cls.__mro__ if function.__name__ in vars(base))
    original = getattr(owner, function.__name__)

    @wraps(original)
    def method(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        except Exception as error:
            # A stored traceback has Celery's frames only. Before Python 3.11, `raise` restores the others.
            while error.__traceback__ and error.__traceback__.tb_frame.f_globals.get("__package__") in HIDDEN:
                error.__traceback__ = error.__traceback__.tb_next
            raise

    setattr(owner, function.__name__, method)
    return original


def require_stock(owner: Any, *names: str) -> None:
    """Refuses a module, class or instance whose functions the app has replaced: the named ones, or all of its own."""
    members = {name: getattr(owner, name) for name in names} or vars(owner)
    for name, member in members.items():
        if is_patch(member):
            raise Unavailable(patched(owner, name))


def is_patch(member: Any) -> bool:
    kind = type(member)
    if not callable(member) or kind is BuiltinFunctionType or issubclass(kind, type):
        return False
    if kind is FunctionType and member.__globals__ is globals():  # `replace` has put it around another function
        return is_patch(member.__wrapped__)
    if kind is FunctionType and package_of(member) == sentry.PACKAGE:  # it calls what it has replaced
        return any(
            is_patch(cell.cell_contents) for cell in member.__closure__ or () if cell.cell_contents is not member
        )
    return package_of(member) not in STOCK


def package_of(member: Any) -> str:
    # Unlike `__module__`, `functools.wraps` does not copy the globals.
    module: str = member.__globals__.get("__name__", "") if type(member) is FunctionType else type(member).__module__
    return module.partition(".")[0]


def patched(owner: Any, name: str) -> str:
    title = owner.__name__ if isinstance(owner, (type, ModuleType)) else type(owner).__name__
    return f"{title}.{name} is patched"
