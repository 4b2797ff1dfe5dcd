"""A message as the columns of its row. `crates/postgres/src/row.rs` writes and reads the same."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import datetime, timezone
from logging import getLogger
from typing import Any, NamedTuple
from uuid import uuid4

from kombu.exceptions import ChannelError
from kombu.utils.json import dumps, loads

from .priorities import column_of
from .revocation import id_key, stamp_keys

logger = getLogger(__package__)

#: The server takes a gigabyte at most for all parameters of a call, and for its answer.
MAX_SIZE = 512 << 20


class Outgoing(NamedTuple):
    """The arguments of the function `send`."""

    exchange: str
    routing_key: str
    envelope: bytes
    body: bytes
    priority: int = 0
    task_id: str | None = None
    stamps: str | None = None
    due: float | None = None


def write(message: Mapping[str, Any], exchange: str, routing_key: str, priority_order: str) -> Outgoing:
    """The message is from `Channel.prepare_message`, and the order is that of the `Address`."""
    body, headers = message["body"], message["headers"]
    body = body.encode() if isinstance(body, str) else bytes(body or b"")
    properties = {
        **message["properties"],
        "delivery_info": {"exchange": exchange, "routing_key": routing_key},
        "body_encoding": "base64",
        "delivery_tag": str(uuid4()),
    }
    envelope = dumps({**message, "body": "", "properties": properties}).encode()
    if (size := len(envelope) + len(body)) > MAX_SIZE:
        raise ChannelError(f"A message of {size} bytes is too large for PostgreSQL, which takes {MAX_SIZE}")
    outgoing = Outgoing(exchange, routing_key, envelope, body, column_of(properties, headers, priority_order))
    # Protocol 1 has no headers. Its properties have the id, and unlike those of a result they name a queue for that.
    is_of_protocol_1 = properties.get("reply_to") is not None
    task_id = headers.get("id") if "task" in headers else properties.get("correlation_id") if is_of_protocol_1 else None
    if task_id is None:
        return outgoing
    stamps = headers.get("stamps")
    keys = [key for key in stamp_keys(stamps) if key] if isinstance(stamps, Mapping) else []
    return outgoing._replace(
        task_id=id_key(task_id) or "", stamps=json.dumps(keys) if keys else None, due=due_of(headers.get("eta"))
    )


def due_of(eta: Any) -> float | None:
    """Celery reads a time without a zone as UTC. The worker waits for one that this cannot read."""
    try:
        time = datetime.fromisoformat(eta.replace("Z", "+00:00"))
        return (time if time.tzinfo else time.replace(tzinfo=timezone.utc)).timestamp()
    except (AttributeError, TypeError, ValueError, OverflowError):
        return None


def read(envelope: bytes, added_headers: str | None, is_redelivered: bool) -> dict[str, Any]:
    """The arguments of kombu's `Message`. An invalid envelope has none, so a worker rejects the message."""
    try:
        fields = loads(envelope)
        properties = dict(fields["properties"])
        info = properties["delivery_info"] = dict(properties.get("delivery_info") or {})
        headers = {**(fields.get("headers") or {}), **json.loads(added_headers or "{}")}
    except Exception as error:
        logger.error("A row has an invalid envelope, and is delivered without it: %r", error)
        return {"headers": {}}
    if is_redelivered or fields.get("redelivered"):
        info["redelivered"] = True
    return {
        "content_type": fields.get("content-type"),
        "content_encoding": fields.get("content-encoding"),
        "headers": headers,
        "properties": properties,
        "delivery_info": info,
    }
