"""The values of headers on RabbitMQ, as the messenger's JSON (`crates/amqp/src/convert.rs`).

py-amqp has types of its own (`amqp/serialization.py`), so what the app has registered with kombu does not apply.
"""

from __future__ import annotations

import json
from base64 import b64decode
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any

from .carried import loads_leniently


def is_amqp(conf: Any, url: Any) -> bool:
    transport = str(conf.broker_transport or url or "amqp").partition("://")[0]
    return "amqp" in transport or "rabbitmq" in transport


def read(data: bytes) -> Any:
    """Decodes a header that is no plain JSON value. The messenger writes it as `{"__type__": …, "__value__": …}`."""
    with suppress(Exception):  # any other form is kombu's JSON: protocol 1 has its headers in the body
        kind, text = json.loads(data).values()
        if kind == "base64":  # text that is not valid UTF-8, which py-amqp decodes in this way
            return b64decode(text).decode(errors="surrogatepass")
        if kind == "datetime":
            return datetime.fromisoformat(text)
        if kind == "decimal":
            return Decimal(text)
    return loads_leniently(data)


def written(value: Any) -> Any:
    """Converts a header's value for kombu's JSON, so that the messenger sends what py-amqp would send."""
    if isinstance(value, dict):
        return dict(zip(value, map(written, value.values())))
    if isinstance(value, (list, tuple)):
        return list(map(written, value))
    if isinstance(value, datetime):
        # AMQP's timestamps have whole seconds in UTC.
        return {"__type__": "datetime", "__value__": datetime(*value.utctimetuple()[:6]).isoformat()}
    if isinstance(value, Decimal):
        return {"__type__": "decimal", "__value__": f"{value:f}"}
    if isinstance(value, str):
        value = value.encode(errors="surrogatepass")
    if isinstance(value, bytes):
        with suppress(UnicodeDecodeError):
            return value.decode()
    return value
