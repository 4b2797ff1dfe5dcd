"""Control messages in the app's own serializers: the messenger reads and writes JSON."""

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Optional

from celery import Celery
from kombu.serialization import dumps, loads, prepare_accept_content
from kombu.utils import json

from ..plain import plain

#: How many seconds a serializer may take for one message: further control requests wait.
LIMIT = 5.0

#: Content type, content encoding, body.
Encoded = tuple[str, str, bytes]


def decoded(app: Celery, body: bytes, content_type: str, content_encoding: str) -> Encoded:
    """A control message as JSON."""
    accept = prepare_accept_content(app.conf.accept_content)
    with limited():
        value = loads(body, content_type, content_encoding, accept=accept)
        try:
            text = json.dumps(value)
        except (TypeError, ValueError):  # a set, for example
            text = json.dumps(plain(value))
    return "application/json", "utf-8", text.encode()


def encoded(app: Celery, body: bytes) -> Encoded:
    """A control message, which is JSON, in the serializer that Celery's worker would use."""
    with limited():
        content_type, content_encoding, data = dumps(json.loads(body), serializer=app.conf.task_serializer)
    return content_type, content_encoding, data.encode(content_encoding) if isinstance(data, str) else bytes(data)


@contextmanager
def limited() -> Iterator[None]:
    """Raises `TimeoutError` in what takes too long."""

    def expire(signum: int, frame: Optional[FrameType]) -> None:
        raise TimeoutError(f"the serializer takes longer than {LIMIT:g} s")

    # The app may use the timer itself, and only the main thread can.
    if signal.getitimer(signal.ITIMER_REAL)[0] or threading.current_thread() is not threading.main_thread():
        yield
        return
    previous = signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, LIMIT)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)
