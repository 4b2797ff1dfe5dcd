"""Saves the two largest costs of a message that a task sends. The connection, confirms and retries stay kombu's."""

from __future__ import annotations

from typing import Any

import amqp
from amqp import serialization
from kombu import Producer, Queue, common, messaging

from .amqp_properties import NotPlain, serialize
from .path import FastPath, Unavailable, replace, require_stock


def install(app: Any, path: FastPath) -> None:
    if app.amqp.Producer is not Producer:
        raise Unavailable("the app has its own producer class")
    for owner in (Producer, amqp.Message, serialization.GenericContent):
        require_stock(owner)
    path.bypasses(messaging, "maybe_declare")
    path.bypasses(common, "_maybe_declare")
    path.bypasses(serialization, "dumps", "_write_table", "_write_item")

    def maybe_declare(self: Any, entity: Any, *args: Any, **kwargs: Any) -> Any:
        """kombu copies the queue and its exchange before it finds that this connection has declared them."""
        if type(entity) is Queue and entity.can_cache_declaration and path.runs():
            connection = self.channel.connection
            if connection and hash(entity) in connection.client.declared_entities:
                return False
        return original_declare(self, entity, *args, **kwargs)

    def _serialize_properties(self: Any) -> Any:
        if path.runs():
            try:
                return serialize(self.PROPERTIES, self.properties)
            except NotPlain:
                pass
        return original_serialize(self)

    original_declare = replace(Producer, maybe_declare)
    original_serialize = replace(amqp.Message, _serialize_properties)
