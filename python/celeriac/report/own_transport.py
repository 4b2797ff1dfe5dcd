"""Examines an app's own kombu transport. The messenger uses no kombu, so it supports only added Redis credentials."""

from __future__ import annotations

from typing import Any

from kombu import Connection
from kombu.transport import TRANSPORT_ALIASES

#: The parameters of redis-py that say where the messages are.
PLACE = ("host", "port", "path", "db")

REFUSAL = (
    "{name} is a transport of the app's own, but celeriac reaches the broker without kombu. Use kombu's transport. "
    "For a login by tokens on Redis, add ?credential_provider=module.Class to the URL (kombu 5.6.1 or newer)."
)

#: The provider of each address. A second instance would make the brokers for reading and writing look different.
added_providers: dict[tuple[Any, ...], Any] = {}


def resolve_transport(conn: Connection) -> str | None:
    """Sets `transport_cls` to a scheme, since it may be a class or its path. Returns a refusal if it is unsupported."""
    if conn.transport_cls in TRANSPORT_ALIASES:
        return None
    own = type(conn.transport)
    for transport in own.__mro__:
        path = f"{transport.__module__}:{transport.__name__}"
        if scheme := next((name for name, to in TRANSPORT_ALIASES.items() if to == path), None):
            # Even after a refusal, so that no message shows a garbled URL.
            conn.transport_cls = scheme
            if transport is own or only_adds_provider(conn, transport):
                return None
            break
    if conn.transport.can_parse_url or conn.uri_prefix:  # the URL has a scheme of its own
        return None
    return REFUSAL.format(name=f"{own.__module__}:{own.__qualname__}")


def added_provider(conn: Connection) -> Any:
    """The credential provider that the app's subclass or patch of kombu's channel gives to redis-py."""
    address = (conn.transport.Channel, conn.hostname, conn.port, conn.userid)
    if address not in added_providers:
        added_providers[address] = parameters(conn, conn.transport.Channel).get("credential_provider")
    return added_providers[address]


def only_adds_provider(conn: Connection, stock: Any) -> bool:
    """Whether a Redis subclass only adds a credential provider. Other changes may hide messages from the messenger."""
    if stock.driver_type != "redis":
        return False
    own = type(conn.transport)
    changes = overrides(own, stock) | overrides(own.Channel, stock.Channel)
    if not changes <= {"Channel", "_connparams"}:
        return False
    given, usual = parameters(conn, own.Channel), parameters(conn, stock.Channel)
    return bool(given.get("credential_provider")) and all(given.get(name) == usual.get(name) for name in PLACE)


def overrides(own: type, stock: type) -> set[str]:
    """The names that the subclass defines. Every class has special names, so of those only `__init__` counts."""
    names = (name for cls in own.__mro__ if cls not in stock.__mro__ for name in vars(cls))
    return {name for name in names if name == "__init__" or not name.startswith("__")}


def parameters(conn: Connection, channel_class: Any) -> dict[str, Any]:
    """What a channel would pass to redis-py. Its constructor would connect, so this one goes without."""
    try:
        channel = object.__new__(channel_class)
        channel.connection = conn.transport
        for name in channel.from_transport_options:
            if name in conn.transport_options:
                setattr(channel, name, conn.transport_options[name])
        return dict(channel._connparams())
    except Exception:  # a provider is then missed, and the error of the refused login says what to do
        return {}
