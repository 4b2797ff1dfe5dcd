"""PostgreSQL as a broker. Importing `celeriac` teaches kombu the schemes `postgresql` and `postgres`.

It imports neither kombu nor psycopg, so it may come before the patches of gevent or eventlet. The files in `sql` are
the contract with the Rust transport, `crates/postgres`.

Each module uses only those that follow it:

    move                            the command that moves tasks between brokers
    transactions                    sends in the caller's transaction
    transport, channel, revoking    what kombu and `kept_revokes.py` call
    broker                          what the connections of a process share
    commits                         wakes workers after a caller's commit
    poller, owner                   its thread and its lease
    deliveries, pace                what waits for callbacks, and when to poll
    topology, row, revocation       declarations, and the stored formats
    priorities                      the order that an app has stated
    server, primary, link           the one connection for calls, and how it is opened
    address, schema, waiting        URLs, the script that installs, and sockets
"""

from __future__ import annotations

from typing import Any

from ..compat import imports
from .transactions import setting as _setting
from .transactions.error import TransactionError
from .transactions.sending import send_in

__all__ = ["TransactionError", "send_in"]


def _register(module: Any) -> None:
    for scheme in ("postgresql", "postgres"):
        module.TRANSPORT_ALIASES[scheme] = f"{__name__}.transport:Transport"


def install() -> None:
    imports.install({"kombu.transport": _register})
    _setting.install()
