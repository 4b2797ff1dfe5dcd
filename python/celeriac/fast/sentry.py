"""Whether Sentry would notice that a fast path bypasses a function which it has wrapped."""

from __future__ import annotations

import sys
from typing import Any

from ..compat.patch import SENTRY


def is_sending() -> bool:
    """Without a DSN, Sentry wraps the same functions and drops what it records."""
    sdk: Any = sys.modules[SENTRY]
    try:
        client = sdk.get_client()
        return client.transport is not None or getattr(client, "spotlight", None) is not None
    except AttributeError:  # before version 2
        return True


def is_sampled() -> bool:
    """Whether the task's spans may be sent."""
    sdk: Any = sys.modules[SENTRY]
    try:
        span = sdk.get_current_span()
        return span is not None and bool(span.sampled)
    except AttributeError:
        return True
