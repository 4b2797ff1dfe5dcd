"""The failures of this result store, which the guards and `celeriac.aio` tell apart by their classes."""

from __future__ import annotations

import re

from celery.exceptions import BackendError, ImproperlyConfigured
from kombu.exceptions import ChannelError, OperationalError

from ..errors import Lost, Refused

#: What the connection raises. kombu and Celery's worker would take these for failures of the app's broker.
OF_CONNECTION = (Lost, Refused, ChannelError)
BROKER = re.compile(r"(?<=PostgreSQL )broker|broker(?= postgresql://)")


class Unreachable(OperationalError):
    """The server is away, or refuses something for now."""


def of_store(error: Exception) -> Exception:
    """The store's error for one in `OF_CONNECTION`."""
    text = BROKER.sub("result store", str(error))
    kind: type[Exception] = ImproperlyConfigured if isinstance(error, Refused) else BackendError
    return Unreachable(text) if isinstance(error, Lost) else kind(text)
