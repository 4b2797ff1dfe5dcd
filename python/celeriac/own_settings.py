"""Reads the settings that only celeriac has. Celery knows neither their variables nor their upper-case names."""

from __future__ import annotations

import os
from typing import Any


def own_setting(app: Any, name: str) -> Any:
    """The value, or `None`. The environment takes precedence; Django and old configurations have upper-case names."""
    values = (os.environ.get(name.upper()) or None, getattr(app.conf, name, None), app.conf.get(name.upper()))
    return next((value for value in values if value is not None), None)
