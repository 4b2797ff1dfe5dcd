"""Replaces methods of Celery and its libraries, and tells whether one is *stock*: the app has not replaced it."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from types import BuiltinFunctionType, FunctionType, MethodType, ModuleType
from typing import Any

#: The packages whose functions count as stock. `contextlib` is here because it wraps functions of the others.
STOCK = frozenset(("amqp", "celeriac", "celery", "contextlib", "kombu", "logging", "redis"))
#: Sentry's wrappers call what they have replaced, so they count as stock too.
SENTRY = "sentry_sdk"
#: The packages whose frames a traceback does not show.
HIDDEN = ("celeriac.compat", "celeriac.fast", "celeriac.guards")

_originals: dict[Any, Any] = {}


class Unavailable(Exception):
    """A patch for speed (a *fast path*) or for safety (a *guard*) does not apply to this app. The text says why."""


def replace(cls: type, function: Any) -> Any:
    """Replaces the method with `function`'s name in the base class that defines it, and returns the original.

    So a later patch of any class in between is still called. Tracebacks do not show the replacement.
    """

    def method(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        except Exception as error:
            hide_frames(error)
            raise

    method.__name__ = function.__name__
    return replace_directly(cls, method)


def replace_directly(cls: type, function: Any) -> Any:
    """`replace` without the wrapper that hides frames. It suits a function that raises nothing, or hides its own."""
    name = function.__name__
    owner = owner_of(cls, name)
    original = getattr(owner, name)
    setattr(owner, name, wraps(original)(function))
    return original


def hide_frames(error: BaseException) -> None:
    """Drops celeriac's leading frames, so a stored traceback is Celery's. Before Python 3.11, `raise` restores them."""
    while error.__traceback__ and error.__traceback__.tb_frame.f_globals.get("__package__") in HIDDEN:
        error.__traceback__ = error.__traceback__.tb_next


def replace_once(cls: type, function: Any) -> Any:
    """`replace` that does nothing the second time, as in a forked child or in the next worker of a test."""
    if (key := (owner_of(cls, function.__name__), function.__name__, function.__code__)) not in _originals:
        _originals[key] = replace(cls, function)
    return _originals[key]


def wrap(owner: Any, name: str, around: Callable[..., Any]) -> None:
    """Makes calls of `owner.name` go to `around(original, ...)`. It skips a missing name, so that no import fails."""
    if original := getattr(owner, name, None):
        setattr(owner, name, wraps(original)(lambda *args, **kwargs: around(original, *args, **kwargs)))


def copy_members(source: type, cls: type) -> None:
    """Changes `cls` in place, so that its instances, its subclasses and earlier imports follow."""
    for name, member in vars(source).items():
        if not name.startswith("__"):
            setattr(cls, name, member)


def owner_of(cls: type, name: str) -> type:
    for base in cls.__mro__:
        if name in vars(base):
            return base
    raise Unavailable(f"{cls.__name__} has no method {name}")


def require_stock(owner: Any, *names: str) -> None:
    """Refuses a module, class or instance whose functions the app has replaced: the named ones, or all of its own."""
    members = {name: getattr(owner, name) for name in names} or vars(owner)
    for name, member in members.items():
        # A module may export a bound method, as kombu's `dumps` is one of its registry.
        is_bound_method = type(member) is MethodType and type(owner) is ModuleType
        if is_patch(member.__func__ if is_bound_method else member):
            raise Unavailable(patched(owner, name))


def is_patch(member: Any) -> bool:
    """Whether it is code of the app. A wrapper of celeriac or Sentry is that only if what it wraps is."""
    kind = type(member)
    if not callable(member) or kind is BuiltinFunctionType or issubclass(kind, type):
        return False
    if package_of(member) == "celeriac" and hasattr(member, "__wrapped__"):  # it has replaced another function
        return is_patch(member.__wrapped__)
    if kind is FunctionType and package_of(member) == SENTRY:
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
