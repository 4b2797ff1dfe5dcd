"""Saves the largest costs of a message that a task sends. The connection, confirms and retries stay kombu's."""

from __future__ import annotations

from copy import copy
from operator import attrgetter
from typing import Any

import amqp
from amqp import serialization
from kombu import Exchange, Producer, Queue, abstract, common, messaging

from ..compat.patch import Unavailable, replace, replace_directly, require_stock
from . import amqp_sends
from .amqp_properties import NotPlain, serialize
from .path import FastPath


def install(app: Any, path: FastPath) -> None:
    if app.amqp.Producer is not Producer:
        raise Unavailable("the app has its own producer class")
    for owner in (Producer, amqp.Message, serialization.GenericContent):
        require_stock(owner)  # raises `Unavailable` if the app has patched it
    # The functions that the code below skips. Once the app patches one of them, `path.runs()` is false.
    path.bypasses(serialization, "dumps", "_write_table", "_write_item")
    path.bypasses(Exchange, "__init__", "as_dict")
    path.bypasses(abstract.Object, "__init__")
    require_stock(Exchange, "__copy__")
    default, settings_of = copy(Exchange("")), attrgetter(*dict(Exchange.attrs))
    default_settings = settings_of(default)

    def _serialize_properties(self: Any) -> Any:
        if path.runs():
            try:
                return serialize(self.PROPERTIES, self.properties)
            except NotPlain:
                pass
        return original_serialize(self)

    def __copy__(self: Any) -> Any:
        """A producer copies its exchange whenever it leaves the pool. Celery's producers have the default exchange."""
        if type(self) is Exchange and settings_of(self) == default_settings and path.runs():
            exchange = object.__new__(Exchange)
            vars(exchange).update(vars(default))
            return exchange
        return original_copy(self)

    amqp_sends.install(path)  # speeds up py-amqp's writes and its reads of confirms
    skip_declared(app, path)
    original_copy = replace_directly(Exchange, __copy__)  # like `replace`, but visible in tracebacks
    original_serialize = replace(amqp.Message, _serialize_properties)


def skip_declared(app: Any, path: FastPath) -> None:
    path.bypasses(messaging, "maybe_declare")
    path.bypasses(common, "_maybe_declare")
    original = Producer.maybe_declare  # another thread may send while this one patches

    def maybe_declare(self: Any, entity: Any, *args: Any, **kwargs: Any) -> Any:
        """kombu copies the queue and its exchange before it finds that this connection has declared them."""
        if type(entity) is Queue and entity.can_cache_declaration and path.runs():
            connection = self.channel.connection
            if connection and hash(entity) in connection.client.declared_entities:
                return False
        return original(self, entity, *args, **kwargs)

    replace(Producer, maybe_declare)  # patches the method of that name
