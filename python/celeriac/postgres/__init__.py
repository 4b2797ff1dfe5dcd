"""PostgreSQL as a broker and a result backend. Importing `celeriac` adds the schemes `postgresql` and `postgres`.

It imports neither kombu nor a driver, so it may come before the patches of gevent or eventlet. The files in `sql` are
the contract with the Rust transport, `crates/postgres`.

Each module uses only those that follow it:

    move                            the command that moves tasks between brokers
    statuses, results               what has become of a task, and the result backend
    transactions                    sends in the caller's transaction
    batches                         sends a workflow in few commits
    transport, channel, revoking    what kombu and `kept_revokes.py` call
    broker                          what the connections of a process share
    commits                         wakes workers after a caller's commit
    poller, owner                   the thread that polls, and a consuming connection's lease
    deliveries, pace                what waits for callbacks, and when to poll
    topology, row, revocation       declarations, and the stored formats
    priorities                      refuses them without a stated order
    chores                          what callers in transactions leave for later
    server, primary, link           the one connection for calls, and how it is opened
    hosts, drivers                  the servers to try, and psycopg 3 or psycopg2
    address, schema, waiting        URLs, the scripts that install, and sockets
"""

from __future__ import annotations

import re
from typing import Any

from ..compat import imports
from ..compat.patch import replace_directly
from .statuses import status
from .transactions import setting as _setting
from .transactions.error import TransactionError
from .transactions.sending import send_in

__all__ = ["TransactionError", "send_in", "status"]


def _register(module: Any) -> None:
    for scheme in ("postgresql", "postgres"):
        module.TRANSPORT_ALIASES[scheme] = f"{__name__}.transport:Transport"


def _register_backend(module: Any) -> None:
    for scheme in ("postgresql", "postgres"):
        module.BACKEND_ALIASES[scheme] = f"{__name__}.results.backend:Backend"


def _allow_brackets(module: Any) -> None:
    """kombu takes brackets in a password for an invalid address of IPv6, and shows what is between them."""

    def __init__(connection: Any, hostname: Any = "localhost", *args: Any, **kwargs: Any) -> None:
        if isinstance(hostname, str) and (login := re.match(r"postgres(ql)?://[^/]*@", hostname, re.IGNORECASE)):
            hostname = login[0].replace("[", "%5B").replace("]", "%5D") + hostname[login.end() :]
        original(connection, hostname, *args, **kwargs)

    original = replace_directly(module.Connection, __init__)


def install() -> None:
    imports.install({"kombu.transport": _register, "kombu.connection": _allow_brackets})
    imports.install({"celery.app.backends": _register_backend})
    _setting.install()  # makes Django's `delay_on_commit` insert its task in the open transaction
