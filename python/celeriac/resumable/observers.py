"""Keeps Sentry and OpenTelemetry from recording a handover as an error."""

from __future__ import annotations

import sys
from functools import cache, wraps
from typing import Any

from .run import CURRENT
from .workers import HANDOVER

#: Context managers that only observe, and that take any `BaseException` for a failure.
OBSERVERS = [
    ("sentry_sdk.crons.decorator", "monitor"),
    ("sentry_sdk.traces", "Span"),
    ("sentry_sdk.tracing", "Span"),
    ("opentelemetry.sdk.trace", "Span"),
]


def hide_handovers() -> None:
    for module, name in OBSERVERS:
        cls: Any = getattr(sys.modules.get(module), name, None)
        if hasattr(cls, "__exit__"):
            hide_from(cls)


@cache
def hide_from(cls: Any) -> None:
    """Makes the block end as a success at a handover. A Sentry check-in that stayed open would time out instead."""
    original = cls.__exit__

    @wraps(original)
    def leave(self: Any, *args: Any, **kwargs: Any) -> Any:
        run = CURRENT.get(None)
        if run and run.stop == HANDOVER and not isinstance(sys.exc_info()[1], Exception):
            original(self, None, None, None)
            return None
        return original(self, *args, **kwargs)

    cls.__exit__ = leave
