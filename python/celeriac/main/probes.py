"""Tries whether the app can reach its servers, without changing anything there."""

from __future__ import annotations

from typing import Any
from uuid import UUID

from ..guards import reachability


def can_read(backend: Any) -> bool:
    """Whether the store answers a read of an unused id. Any error but an outage counts as an answer."""
    try:
        # Django replaces a broken connection only between tasks.
        if connection := reachability.django_connection(backend):
            connection.close_if_unusable_or_obsolete()
        backend.get_task_meta(str(UUID(int=0)), cache=False)
    except Exception as error:
        return reachability.is_moved(error) or not reachability.is_unreachable(error)
    return True


def broker_fault(app: Any, writes: bool = False) -> Exception | None:
    """Why the app cannot connect as its tasks do. With `writes`, a full Redis counts too."""
    try:
        with app.connection_for_write() as connection:
            reachability.connect(connection)
            channel = connection.default_channel
            if writes and connection.transport.driver_type == "redis":
                with channel.conn_or_acquire() as client:  # any worker's login may use this key
                    client.zadd(channel.unacked_index_key, {"": 0}, xx=True)  # `xx` adds nothing
    except Exception as error:
        return error
    return None
