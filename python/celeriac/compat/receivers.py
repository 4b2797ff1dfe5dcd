"""Tells an app's signal receivers from Celery's own, among which are those for Django."""

from __future__ import annotations

import weakref
from typing import Any


def has_receivers_of_app(signal: Any) -> bool:
    receivers = (one() if isinstance(one, weakref.ReferenceType) else one for _, one in signal.receivers)
    # A receiver from `celery.utils` is the app's too: it is the wrapper of one that is connected with `retry=True`.
    modules = (str(getattr(one, "__module__", "")) for one in receivers if one)
    own = "celery.", "celeriac.resumable."
    return any(not module.startswith(own) or module.startswith("celery.utils.") for module in modules)
