"""An app whose messages are signed, by a serializer of its own."""

import hashlib
import pickle
import sys
import time
from typing import Any

from celery import Celery
from kombu.serialization import register

sys.modules["celeriac.main.serializer"].LIMIT = 60.0  # type: ignore[attr-defined]


def sign(data: bytes) -> bytes:
    return hashlib.sha256(b"secret" + data).digest()


def dumps(value: Any) -> bytes:
    data = pickle.dumps(value)
    return sign(data) + data


def loads(message: bytes) -> Any:
    signature, data = message[:32], message[32:]
    if signature != sign(data):
        raise ValueError("forged")
    value = pickle.loads(data)
    if value == "stuck":
        time.sleep(60)
    return value


register("signed", dumps, loads, content_type="application/x-signed", content_encoding="binary")

app = Celery("signed", broker="memory://")
app.conf.update(task_serializer="signed", accept_content=["signed"])


@app.task
def noop() -> None:
    pass
