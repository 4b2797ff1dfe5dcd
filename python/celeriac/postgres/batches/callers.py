"""Tells by the stack who is sending, because nothing else shows that Celery has called back into the app.

A generator, a router, a receiver or a task's own `apply_async` may rely on its send having succeeded when it returns.
"""

from __future__ import annotations

import sys
from types import FrameType
from typing import Any, NamedTuple

from ...compat.patch import SENTRY, STOCK

LIBRARIES = STOCK | {SENTRY}


class Terms(NamedTuple):
    """What the sender has asked of kombu for a message."""

    retries: bool
    policy: dict[str, Any]
    has_timeout: bool = False


def frames_since(origin: FrameType | None) -> list[FrameType] | None:
    """The calls within `origin`, the latest first. It is `None` if the app has made one, or outside of `origin`."""
    frames: list[FrameType] = []
    frame: FrameType | None = sys._getframe(1)
    while frame and frame is not origin and frame.f_globals.get("__name__", "").partition(".")[0] in LIBRARIES:
        frames.append(frame)
        frame = frame.f_back
    return frames if frame and frame is origin else None


def terms_of(frames: list[FrameType]) -> Terms | None:
    """The arguments of `Producer.publish`. kombu does not pass them on to a channel."""
    for frame in frames:
        if frame.f_code.co_name == "publish" and "retry_policy" in (given := frame.f_locals):
            has_timeout = bool(given.get("timeout") or given.get("confirm_timeout"))
            return Terms(bool(given["retry"]), given["retry_policy"], has_timeout)
    return None
