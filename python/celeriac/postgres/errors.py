"""The failures of this broker, as kombu's callers know them."""

from __future__ import annotations

from amqp.exceptions import RecoverableConnectionError
from kombu.exceptions import OperationalError


class Lost(RecoverableConnectionError):
    """The server is away, or refuses something for now. kombu and Celery connect again."""


class Refused(OperationalError):
    """The URL, a setting, the schema or a right is wrong. Nobody tries again."""
