"""The app `signed`, whose serializer has half a second for each message."""

import sys

from signed import app

__all__ = ["app"]

sys.modules["celeriac.main.serializer"].LIMIT = 0.5  # type: ignore[attr-defined]
