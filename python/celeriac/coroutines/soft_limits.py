"""The exception of a soft time limit in a coroutine, and its way through the libraries that the coroutine awaits."""

from __future__ import annotations

import asyncio
import sys
from functools import cache, wraps
from typing import Any

from billiard.exceptions import SoftTimeLimitExceeded


class SoftLimitCancellation(SoftTimeLimitExceeded, asyncio.CancelledError):
    """A soft time limit to the app, and a cancellation to the libraries that it awaits."""

    def __reduce__(self) -> Any:
        return SoftTimeLimitExceeded, ()


# A retry logs and stores its exception by these names.
for attribute in ("__module__", "__name__", "__qualname__"):
    setattr(SoftLimitCancellation, attribute, getattr(SoftTimeLimitExceeded, attribute))


@cache
def pass_task_groups() -> None:
    """Before Python 3.13, a `TaskGroup` wraps a subclass of `CancelledError` in an `ExceptionGroup`."""
    group: Any = getattr(asyncio, "TaskGroup", None)
    if group and sys.version_info < (3, 13):
        original = group._is_base_error
        group._is_base_error = lambda self, error: isinstance(error, SoftLimitCancellation) or original(self, error)


@cache
def pass_asgiref(adapter: Any) -> None:
    """`sync_to_async`, and with it each query of Django, answers a cancellation with a new one."""
    original = adapter.__call__

    @wraps(original)
    async def call(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        try:
            return await original(self, *args, **kwargs)
        except asyncio.CancelledError as error:
            if type(error) is asyncio.CancelledError and isinstance(error.__context__, SoftLimitCancellation):
                raise error.__context__ from None
            raise

    adapter.__call__ = call
