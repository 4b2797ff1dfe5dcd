"""A fast path: replaces four small methods that Celery calls for every task by cheaper ones with the same result.

`install` first refuses an app that has patched one of them. `stacks.py` does the same for the current task and request.
"""

from __future__ import annotations

from datetime import datetime
from typing import Any

from celery.app import base
from celery.app.task import Context
from kombu.utils.objects import cached_property

from ..compat.patch import Unavailable, replace_directly, require_stock
from . import stacks
from .path import FastPath

#: Celery's headers that are no attribute of a request. Any further header is the app's own.
HEADERS = frozenset(("lang", "task", "argsrepr", "kwargsrepr", "compression"))


def install(app: Any, path: FastPath) -> None:
    require_stock(Context, "_get_custom_headers")
    require_stock(base.Celery, "now")
    for one in (base.Celery.backend, base.Celery._backend):
        require_stock(one, "fget")
    require_stock(cached_property, "__get__")
    if base.datetime is not datetime or datetime.__module__ != "datetime":
        raise Unavailable("the clock is patched")
    path.bypasses(base, "datetime", "to_utc")  # `path.runs()` turns false if the app patches these later
    attributes = vars(Context)
    usual_names = HEADERS.union(attributes)

    def _get_custom_headers(self: Any, *args: Any, **kwargs: Any) -> Any:
        """Celery removes each name that it knows from the headers. Most requests have no others."""
        if path.state != "on":
            return original_headers(self, *args, **kwargs)
        headers = dict(*args, **kwargs)
        if usual_names.issuperset(headers):
            return None
        own = headers.keys() - attributes - HEADERS
        return {name: value for name, value in headers.items() if name in own} if own else None

    def now(self: Any) -> Any:
        """Celery takes the time in UTC, and converts it to the app's zone."""
        return datetime.now(self.timezone) if path.runs() else original_now(self)

    def __get__(self: Any, instance: Any, owner: Any = None) -> Any:
        """kombu takes a lock even to read a value that exists."""
        try:
            return instance.__dict__[self.attrname]
        except (AttributeError, KeyError):
            pass
        return original_get(self, instance, owner)

    def backend(self: Any) -> Any:
        """Returns this thread's backend if it exists. Celery evaluates its property `_backend` twice for that."""
        # A subclass may replace `_backend`, and `_backend_cache` has a backend that all threads share.
        is_per_thread = type(self)._backend is celerys_backend and self._backend_cache is None
        found = getattr(self._local, "backend", None) if is_per_thread else None
        return original_backend(self) if found is None else found

    stacks.install()
    original_backend, celerys_backend = base.Celery.backend.fget, base.Celery._backend
    base.Celery.backend = base.Celery.backend.getter(backend)
    original_headers, original_now = replace_directly(Context, _get_custom_headers), replace_directly(base.Celery, now)
    original_get = replace_directly(cached_property, __get__)
