"""Encodes and decodes the body of a message for the messenger, with any serializer of the app."""

from __future__ import annotations

from typing import Any

from kombu.serialization import dumps, loads, prepare_accept_content
from kombu.utils import json

from ..plain import plain

#: The largest body that the messenger takes (`crates/python/src/host/stream.rs`).
MAX_SIZE = 1 << 30

#: Content type, content encoding, body.
Encoded = tuple[str, str, bytes]


def as_json(value: Any) -> Encoded:
    try:
        text = json.dumps(value)
    except (TypeError, ValueError):  # a set, for example
        text = json.dumps(plain(value))
    return "application/json", "utf-8", text.encode()


def bounded(data: bytes) -> bytes:
    if len(data) > MAX_SIZE:
        raise ValueError(f"the content is larger than {MAX_SIZE} bytes")
    return data


def encoded(value: Any, serializer: str) -> Encoded:
    content_type, content_encoding, data = dumps(value, serializer=serializer)
    data = data.encode(content_encoding) if isinstance(data, str) else bytes(data)
    return content_type, content_encoding, bounded(data)


def load(conf: Any, body: bytes, content_type: str, content_encoding: str) -> Any:
    """Decodes a body. It accepts the types of tasks and of events, since the messenger has checked which applies."""
    accept = prepare_accept_content([*conf.accept_content, conf.event_serializer or "json"])
    return loads(body, content_type, content_encoding, accept=accept)
