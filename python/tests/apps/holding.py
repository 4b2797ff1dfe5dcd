"""The tasks of `basic`, whose answers wait for each other however slow the machine is."""

from unittest.mock import patch

from basic import app

__all__ = ["app"]

# Unlike an assignment, it fails when the constant has moved.
patch("celeriac.jobs.HOLD", 60 * 10**9).start()
