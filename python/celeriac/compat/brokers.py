"""How each broker behaves. Clients and Celery's worker ask too, so this cannot come from the messenger."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, NamedTuple


class Description(NamedTuple):
    #: Whether workers can record their tasks there, for recovery.
    has_recovery_log: bool = False
    #: Whether a send returns only when the broker has the message.
    confirms: bool = True
    #: Whether a failover may undo what it has confirmed.
    may_roll_back: bool = False
    #: Whether a requeued message has no age and no count of deliveries, for which a policy could drop it.
    requeues_as_new: bool = False
    #: Whether a sender knows a fanout exchange only if it declares that itself.
    needs_fanout_declared: bool = False
    #: Whether it answers a message that exceeds one of its limits by dropping the connection.
    disconnects_at_limits: bool = False
    #: Whether a send can be part of the caller's database transaction.
    joins_transactions: bool = False
    #: Whether its messages exist only in this process.
    is_in_memory: bool = False


DEFAULT = Description()
RABBITMQ = Description(has_recovery_log=True, disconnects_at_limits=True)
BY_DRIVER = {
    "amqp": RABBITMQ._replace(confirms=False),
    "gcpubsub": Description(confirms=False),
    "memory": Description(is_in_memory=True),
    "postgresql": Description(has_recovery_log=True, may_roll_back=True, requeues_as_new=True, joins_transactions=True),
    "redis": Description(has_recovery_log=True, may_roll_back=True, requeues_as_new=True, needs_fanout_declared=True),
    "sql": Description(has_recovery_log=True),
}


def described(connection: Any) -> Description:
    driver = connection.transport.driver_type
    if driver == "amqp" and connection.transport_options.get("confirm_publish"):
        return RABBITMQ
    return BY_DRIVER.get(driver, DEFAULT)


def shares_database(app: Any) -> bool:
    """Whether the app's results are in its broker's schema in PostgreSQL."""
    with suppress(Exception):  # the first task reports it
        return str(app.conf.broker_read_url).lower().startswith("postgres") and bool(app.backend.shares_broker())
    return False


def is_stock_redis(backend: Any) -> bool:
    """Whether the result backend is that for Redis, sentinels or a cluster, and no subclass of the app's."""
    return type(backend).__module__ in ("celery.backends.redis", "celeriac.redis.backend")
