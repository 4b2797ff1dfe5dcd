"""A message as the schema takes and gives it. `crates/postgres/src/row.rs` writes and reads the same."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from logging import getLogger
from typing import Any, NamedTuple
from uuid import uuid4

from kombu.exceptions import ChannelError
from kombu.utils.json import dumps, loads

from .priorities import priority_of
from .revocation import pairs_of, text_of

logger = getLogger(__package__)

#: The server takes a gigabyte at most for all parameters of a call, and for its answer.
MAX_SIZE = 512 << 20

#: A JSON escape beyond ASCII would fail in a database with the encoding SQL_ASCII.
encode_facts = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), check_circular=False).encode


class Outgoing(NamedTuple):
    #: What the server routes and orders by, such as `exchange`, `priority` and `due` (`sql/broker/sending.sql`).
    facts: dict[str, Any]
    envelope: bytes
    body: bytes

    def but(self, **facts: Any) -> Outgoing:
        return self._replace(facts={**self.facts, **facts})


def batch(messages: Sequence[Outgoing]) -> tuple[str, bytes]:
    """The parameters of a send: JSON with each message's facts and lengths, and all envelopes and bodies in a row."""
    facts = [{**one.facts, "envelope": len(one.envelope), "body": len(one.body)} for one in messages]
    return encode_facts(facts), b"".join(part for one in messages for part in one[1:])


def write(message: Mapping[str, Any], exchange: str, routing_key: str, priority_order: str) -> Outgoing:
    """Encodes a message from `Channel.prepare_message`. Its *envelope* is kombu's JSON without the body."""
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
    if "\0" in exchange + routing_key:
        raise ChannelError("PostgreSQL takes no name with a null character")
    priority = priority_of(properties, headers, priority_order)
    facts = {"exchange": exchange, "routing_key": routing_key, "priority": priority, "order": priority_order}
    return Outgoing({**facts, **kind_of(properties, headers)}, envelope, body)


def kind_of(properties: Mapping[str, Any], headers: Mapping[str, Any]) -> dict[str, Any]:
    """The facts of a task or of a result. The server revokes by `task_id`, and by `stamps`, pairs of name and value."""
    correlation_id = properties.get("correlation_id")
    # A task of protocol 1 has no headers, and its id is the `correlation_id`. Unlike a result, it has a `reply_to`.
    is_of_protocol_1 = properties.get("reply_to") is not None
    task_id = headers.get("id") if "task" in headers else correlation_id if is_of_protocol_1 else None
    if task_id is None:
        return {} if correlation_id is None else {"is_result": True}
    facts: dict[str, Any] = {"task_id": text_of(task_id)}  # as a text that PostgreSQL can store
    if isinstance(stamps := headers.get("stamps"), Mapping) and (pairs := list(filter(None, pairs_of(stamps)))):
        facts["stamps"] = pairs
    if (due := due_of(headers.get("eta"))) is not None:
        facts["due"] = due
    return facts


def due_of(eta: Any) -> float | None:
    """The ETA as a timestamp, in UTC if it has no zone. With `None`, the message is due now and the worker holds it."""
    try:
        time = datetime.fromisoformat(eta.replace("Z", "+00:00"))
        return (time if time.tzinfo else time.replace(tzinfo=timezone.utc)).timestamp()
    except (AttributeError, TypeError, ValueError, OverflowError):
        return None


def read(envelope: bytes, added_headers: str | None, is_redelivered: bool) -> dict[str, Any]:
    """The arguments of kombu's `Message`. An invalid envelope has none, so a worker rejects the message."""
    # The server has added `added_headers` (JSON), for example to flag a revoked task.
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
