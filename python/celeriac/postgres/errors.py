"""The failures of this broker, as kombu's callers know them."""

from __future__ import annotations

from amqp.exceptions import RecoverableConnectionError
from kombu.exceptions import OperationalError


class Lost(RecoverableConnectionError):
    """The server is away, or refuses something for now. kombu and Celery connect again."""

    def __repr__(self) -> str:
        """Celery logs this, and py-amqp's has its empty fields."""
        return f"Lost({str(self)!r})"


class Overdue(Exception):
    """The time of `waiting.LIMIT` has come. kombu does not try again."""


class Refused(OperationalError):
    """The URL, a setting, the schema or a right is wrong. Nobody tries again."""
