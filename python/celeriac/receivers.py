"""Tells an app's signal receivers from Celery's own, among which are those for Django."""

from __future__ import annotations

import weakref
from typing import Any


def has_receivers_of_app(signal: Any) -> bool:
    receivers = (one() if isinstance(one, weakref.ReferenceType) else one for _, one in signal.receivers)
    return any(one and not str(getattr(one, "__module__", "")).startswith("celery.") for one in receivers)
